"""Chooses the template that suits a table which is already declared. Raises click.ClickException."""

from collections.abc import Mapping
from typing import Any

import click

from metisfl_cli.projects.pretrained import WEIGHTS_FILE
from metisfl_cli.projects.private import NEEDS_PRETRAINED, Privacy, private_replacements
from metisfl_cli.projects.site_tables import SiteTables
from metisfl_cli.projects.tables import Choices, table_yaml
from metisfl_cli.projects.template import (
    _EXPORT_RESULT,
    _GRADIENT_STEPS,
    _GROUPS,
    _MANY_INPUTS,
    _MANY_ROWS,
    _ONLY_GRADIENT_STEPS,
    _ROWS_PER_INPUT,
    Template,
    _batch_size,
    _show_task,
    _with_privacy,
)
from metisfl_cli.projects.texts import asking_for_person, with_encoder, with_hashed_words

GROUPS = _GROUPS
STEPS = "    gradientSteps: STEPS\n"


def for_declared_table(
    sites: SiteTables,
    groups: Mapping[str, str],
    choices: Choices,
    encoder: str | None,
    privacy: Privacy | None,
    *,
    is_task_chosen: bool,
) -> Template:
    """Return the template that suits a table. `groups` has the replacements that say who has which data."""
    drafted, rows, division = sites.table, sites.rows, sites.division
    columns = {column["name"]: column for column in drafted["columns"]}
    has_texts = any(column["type"] == "Text" for column in columns.values())
    if encoder and not has_texts:
        raise click.UsageError("--pretrained needs a folder of images in --data, or a column of texts in --text")
    if privacy and has_texts and not encoder:
        raise click.UsageError(NEEDS_PRETRAINED)
    if has_texts and not (choices.person or choices.no_person or (privacy and privacy.form)):
        raise click.UsageError(asking_for_person(drafted.get("person")))
    _show_task(columns[drafted["target"]], is_chosen=is_task_chosen)
    if sites.time_split:
        click.echo(sites.time_split)

    rows_per_learner = sum(rows) // (len(rows) * division.learners)
    commands = ("metisfl predict trained TABLE -o predictions.csv", "metisfl evaluate trained TABLE", _EXPORT_RESULT)
    with_data = {
        "held_out=0.2": f"held_out={division.held_out}",
        "NEVER_NEGATIVE = False": f"NEVER_NEGATIVE = {sites.is_never_negative}",
        **groups,
    }
    if privacy:
        drafted = {**drafted, "statistics": "Private"}
        if encoder:
            template = _for_texts(drafted, sites, encoder, rows_per_learner, with_data, commands)
        else:
            of_table = {"  table: TABLE": table_yaml(drafted), **with_data}
            template = Template("private", "torch", ("torch",), of_table, commands, shared_files=("table/predict.py",))
        classes = len(columns[drafted["target"]].get("values", ()))
        settings = private_replacements(
            privacy.epsilon, classes, sum(rows), has_persons="person" in drafted, is_head=bool(encoder)
        )
        return _with_privacy(template, settings)

    # An encoder's initial weights are written now, so its inputs cannot depend on the statistics.
    if not encoder and any(
        column["type"] == "Number" and name != drafted["target"] for name, column in columns.items()
    ):
        drafted = {**drafted, "missingIndicators": True}
    if has_texts:
        return _for_texts(drafted, sites, encoder, rows_per_learner, with_data, commands)

    inputs = sum(len(column.get("names", [name])) for name, column in columns.items()) - 1
    is_linear = "values" in columns[drafted["target"]] and inputs > max(_MANY_INPUTS, sum(rows))
    steps = _GRADIENT_STEPS
    if sum(rows) < _ROWS_PER_INPUT * inputs and rows_per_learner < _MANY_ROWS:
        # Larger steps would make the linear classifier overconfident before it has learned its weights.
        steps = _ONLY_GRADIENT_STEPS.format(rate="0.01" if is_linear else "0.02")
    replacements = {
        "  table: TABLE": table_yaml(drafted),
        "EPOCHS": "1" if rows_per_learner >= _MANY_ROWS else "2",
        "BATCH_SIZE": str(_batch_size(rows_per_learner)),
        STEPS: steps,
        "LINEAR_CLASSIFIER = False": f"LINEAR_CLASSIFIER = {is_linear}",
        **with_data,
    }
    return Template(
        folder="table", extra="torch", modules=("torch",), replacements=replacements, later_commands=commands
    )


def _for_texts(
    drafted: Mapping[str, Any],
    sites: SiteTables,
    encoder: str | None,
    rows_per_learner: int,
    with_data: Mapping[str, str],
    commands: tuple[str, ...],
) -> Template:
    """Return the template for a table with texts. `with_data` has the replacements that say which rows are used."""
    shared_files: tuple[str, ...] = ("table/predict.py",)
    binary_files = {}
    if encoder:
        replacements, binary_files[WEIGHTS_FILE] = with_encoder(drafted, sites.texts, encoder)
        shared_files += ("text/learner.py", "pretrained/requirements.txt")
    else:
        replacements = with_hashed_words(drafted, sum(sites.rows), rows_per_learner)
    return Template(
        folder="encoder" if encoder else "text",
        extra="transformers" if encoder else "torch",
        modules=("torch",),
        replacements={**replacements, **with_data},
        later_commands=commands,
        binary_files=binary_files,
        shared_files=shared_files,
    )
