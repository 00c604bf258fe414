"""Chooses the template of `metisfl new`, and fills it in. All functions raise click.ClickException."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import zip_longest
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from metisfl.host.extras import TABLES
from metisfl.text import SITE_LABEL, listed
from metisfl_cli.extras import require
from metisfl_cli.projects.conversations import person_keys, with_language_model
from metisfl_cli.projects.images import (
    classes_in,
    folder_of_classes,
    has_large_images,
    pattern_of_persons,
    split_parameters,
)
from metisfl_cli.projects.names import site_labels, site_names
from metisfl_cli.projects.pretrained import WEIGHTS_FILE, fetch_network
from metisfl_cli.projects.private import NEEDS_PRETRAINED, Privacy, declared_classes, private_replacements
from metisfl_cli.projects.tables import Choices, quoted, table_yaml
from metisfl_cli.projects.texts import asking_for_person, with_encoder, with_hashed_words

if TYPE_CHECKING:
    from metisfl_cli.projects.site_tables import SiteTables

FRAMEWORKS = ("jax", "keras", "script", "sklearn", "torch", "transformers")
TASKS = {"classification": "Category", "regression": "Number"}
"""The type of the target column for each task."""

DEFAULT_NAME = "my-federation"
"""The name of the federation in the templates."""

_TEMPLATES = Path(__file__).parent.parent / "templates"
_EXPORT_RESULT = "metisfl model export trained"
GROUPS = "learnerGroups: GROUPS"
STEPS = "    gradientSteps: STEPS\n"
_DIVIDING_LEARNERS = 3
_LEAST_BATCHES = 8
_MANY_ROWS = 5000
"""A learner with so many rows takes enough steps in one epoch. Its local rounds achieve more than gradient steps."""

_GRADIENT_STEPS = """\
    # The settings above are for the first rounds. Each later round is one step with the gradient of all rows, so that
    # the model hardly depends on how the sites differ. Remove this field to train locally in all rounds.
    gradientSteps: {localRounds: 10}
"""
_ONLY_GRADIENT_STEPS = """\
    # Each round is one step with the gradient of all rows, so that the model hardly depends on how the sites differ.
    # With so few rows for each column, local training would overfit. The settings above apply without this field.
    gradientSteps: {{localRounds: 0, learningRate: "{rate}"}}
"""
_ROWS_PER_INPUT = 20
"""With fewer rows for each input column, a site's local rounds fit noise that the steps do not remove."""

_MANY_INPUTS = 200
"""A classifier is linear if it has more input columns than this, and than rows."""


@dataclass(frozen=True)
class Template:
    """A folder of templates, and how to fill it in."""

    folder: str
    extra: str
    modules: tuple[str, ...]
    """The modules of `extra` that the project imports."""

    replacements: Mapping[str, str] = field(default_factory=dict)
    later_commands: tuple[str, ...] = ("python predict.py trained",)
    """How to use the model after the run."""

    binary_files: Mapping[str, bytes] = field(default_factory=dict)
    shared_files: tuple[str, ...] = ()
    """Files of other folders of templates that the project also gets. They replace its own files of the same name."""

    is_private: bool = False

    def files(self, name: str, accept: Sequence[str] = ()) -> dict[str, str]:
        """Return the text of each file of the project, filled in for a federation of this name and `spec.accept`."""
        from metisfl.spec.reading.documents import yaml_text

        replacements = {f"name: {DEFAULT_NAME}": yaml_text({"name": name}).strip(), **self.replacements}
        if accept:
            replacements["\nspec:\n"] = f"\nspec:\n  accept: [{', '.join(accept)}]\n"
        # One pass, so that nothing is replaced within the user's own names.
        placeholders = re.compile("|".join(map(re.escape, replacements)))
        texts = {}
        files = [*(_TEMPLATES / self.folder).glob("*.*"), *(_TEMPLATES / name for name in self.shared_files)]
        for file in sorted(files, key=lambda file: file.name):
            texts[file.name] = placeholders.sub(lambda match: replacements[match[0]], file.read_text(encoding="utf-8"))
        return texts


def for_framework(framework: str) -> Template:
    extra = "torch" if framework == "script" else framework
    return Template(folder=framework, extra=extra, modules=(extra,))


def for_images(
    folders: Sequence[Path], person: str | None, pretrained: str | None, privacy: Privacy | None, *, no_person: bool
) -> Template:
    """Return the template for images. `folders` has one for each site, or a single one that is divided.

    `person` is the pattern that finds persons in paths, and `pretrained` the name or the folder of a network.
    """
    class_folders = [folder_of_classes(folder) for folder in folders]
    if privacy and not pretrained:
        raise click.UsageError(NEEDS_PRETRAINED)
    if privacy and privacy.form:
        classes, person = declared_classes(privacy.form, person, no_person=no_person)
    else:
        if not (person or no_person):
            person = pattern_of_persons(class_folders)
        classes = classes_in(class_folders, person)
    click.echo(f"classes: {listed(classes)}")
    if not (person or no_person or privacy):
        click.echo("split: by image; if a person has several images, use --person, or the metrics will be too good")
    # With noise, one image must not decide the side of its near-duplicates.
    parameters = {} if privacy and not person else split_parameters(class_folders, person)
    class_lines = "".join(f"    {quoted(name)},\n" for name in classes)
    replacements = {
        "CLASSES = []": f"CLASSES = [\n{class_lines}]",
        **_group_replacements(folders, class_folders, parameters, {}),
    }
    binary_files = {}
    if pretrained:
        require("pretrained", "torch", "PIL", "transformers")
        of_network, weights = fetch_network(pretrained, len(classes), _network_code)
        binary_files[WEIGHTS_FILE] = weights
        replacements |= of_network
    elif has_large_images(class_folders[0]):
        advice = "For photographs, add --pretrained, which is usually much more accurate"
        click.echo(f"Note: this project trains a small network on images reduced to 32 × 32 pixels. {advice}", err=True)
    template = Template(
        folder="pretrained" if pretrained else "images",
        binary_files=binary_files,
        shared_files=("images/predict.py",) if pretrained else (),
        extra="images",
        modules=("torch", "PIL"),
        replacements=replacements,
        later_commands=("metisfl predict trained IMAGES", "metisfl evaluate trained TEST_FOLDER", _EXPORT_RESULT),
    )
    if privacy is None:
        return template
    settings = private_replacements(privacy.epsilon, len(classes), 0, has_persons=bool(person), is_head=True)
    return _with_privacy(template, settings | {"  table: TABLE\n": ""})


def for_conversations(files: Sequence[Path], source: str, person: str | None, *, no_person: bool) -> Template:
    """Return the template for conversations. `files` has one for each site, or a single one that is divided.

    `source` is the name or the folder of a language model, and `person` the key that names a conversation's person.
    """
    learners = _DIVIDING_LEARNERS if len(files) == 1 else 1
    persons = {} if no_person else person_keys(files, person)
    first = persons.get(files[0])
    common = first if all(persons.get(file) == first for file in files) else None
    own = {file: {"person": key} for file, key in persons.items() if key != common}
    replacements = with_language_model(files, source, persons, common, learners)
    groups = _group_replacements(files, files, {}, own)[GROUPS]
    if len(files) == 1:
        groups += f"\n      parameters: {quoted({'data': str(files[0])})}"
    commands = ("metisfl predict trained PROMPTS.txt", "metisfl evaluate trained CONVERSATIONS.jsonl", _EXPORT_RESULT)
    return Template("chat", "transformers", ("torch",), {**replacements, GROUPS: groups}, commands)


def _with_privacy(template: Template, settings: Mapping[str, str]) -> Template:
    """Return the template with the federation.yaml for differential privacy, for which `settings` are replacements."""
    storage = "      storage: {}  # It keeps the spent budget in a cluster. Remove it for an external site."
    groups = re.sub("(?m)^    - name: .*", rf"\g<0>\n{storage}", template.replacements[GROUPS])
    replacements = {**template.replacements, **settings, GROUPS: groups}
    files = (*template.shared_files, "private/federation.yaml")
    return replace(template, replacements=replacements, shared_files=files, is_private=True)


def _network_code(replacements: Mapping[str, str]) -> str:
    return Template("pretrained", "images", (), replacements).files(DEFAULT_NAME)["network.py"]


def for_table(
    files: Sequence[Path],
    target: str | None,
    task: str | None,
    parameters: Mapping[str, str],
    choices: Choices,
    encoder: str | None,
    privacy: Privacy | None = None,
) -> Template:
    """Return the template for tables. `files` has one for each site, or a single one that is divided.

    `task` is a key of TASKS, or None if the target's values decide. `parameters` say how the files are written, such as
    `table.decimal`. `encoder` is the name or the folder of a network for texts.
    """
    require("tables", *TABLES)
    from metisfl.spec.table import ColumnType
    from metisfl_cli.projects.file_parameters import separate_file_parameters
    from metisfl_cli.projects.private_tables import declare_for_sites
    from metisfl_cli.projects.site_tables import draft_for_sites

    parameters, file_parameters = separate_file_parameters(parameters, files)
    choices = choices._replace(file_parameters=file_parameters)
    target_type = ColumnType(TASKS[task]) if task else None
    learners = _DIVIDING_LEARNERS if len(files) == 1 else 1
    form = privacy.form if privacy else None
    if form:
        sites = declare_for_sites(files, target, target_type, parameters, learners, choices, form)
    else:
        choices = choices._replace(needs_texts=bool(encoder), needs_bounds=bool(privacy))
        sites = draft_for_sites(files, target, target_type, parameters, learners, choices)

    # An empty list of markers only answers a question of this command, and a site's policy would refuse it.
    parameters = {key: value for key, value in parameters.items() if value or not key.startswith("table.missing.")}
    own = {file: file_parameters[file] | sites.parameters.get(file, {}) for file in files}
    groups = _group_replacements(files, files, parameters, own, sites.division.learners, sites.evaluators)
    return for_declared_table(sites, groups, choices, encoder, privacy, is_task_chosen=bool(task or form))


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


def _batch_size(rows_per_learner: int) -> int:
    """Return the batch size for learners with so many rows on average. Small batches make a large table slow."""
    if rows_per_learner >= 2 * _MANY_ROWS:
        return 512
    return next((size for size in (256, 128, 64, 32) if rows_per_learner >= _LEAST_BATCHES * size), 16)


def _show_task(target: Mapping[str, Any], *, is_chosen: bool) -> None:
    """Print whether the `target` column is classified or regressed.

    Unless the user has chosen the task (`is_chosen`), also say how to select the other one where that could fit.
    """
    from metisfl.display.formatting import printable

    classes = target.get("values")
    if classes:
        line = f"task: classification of '{target['name']}'"
        could_be_amounts = len(classes) > 2 and all(value.lstrip("-").isdecimal() for value in classes)
        if could_be_amounts and not is_chosen:
            line += "; if its values are amounts, use --task regression"
        click.echo(f"{line}\nclasses: {printable(listed(classes))}")
        if len(classes) == 2:
            click.echo(printable(f"recall, precision and thresholds refer to the second class, '{classes[1]}'"))
    else:
        line = f"task: regression, which predicts '{target['name']}' as a number"
        if not is_chosen:
            line += "; if its values stand for classes, use --task classification"
        click.echo(line)


def _group_replacements(
    named_after: Sequence[Path],
    paths: Sequence[Path],
    parameters: Mapping[str, str],
    own_parameters: Mapping[Path, Mapping[str, str]],
    dividing_learners: int = _DIVIDING_LEARNERS,
    evaluators: Sequence[Path] = (),
) -> dict[str, str]:
    """Return the template's replacements that define the learner groups and give them their data.

    `parameters` are those of all learners, and `own_parameters` those that belong to one path. The sites of
    `evaluators` do not train.
    """
    if len(paths) == 1:
        common_parameters = {"data": str(paths[0]), **parameters, **own_parameters.get(paths[0], {})}
        group_lines = [
            "    # These learners divide the data among them.",
            "    - name: site",
            f"      replicas: {dividing_learners}",
        ]
    else:
        common_parameters = dict(parameters)
        group_lines = ["    # Each site trains on all of its own data."]
        for name, label, path in zip_longest(site_names(named_after), site_labels(named_after), paths):
            group_parameters = {"data": str(path), **own_parameters.get(path, {})}
            if label:
                group_parameters[SITE_LABEL] = label
            group_lines += [f"    - name: {quoted(name)}", f"      parameters: {quoted(group_parameters)}"]
            if path in evaluators:
                group_lines.append("      role: Evaluator")
    return {
        "PARAMETERS": quoted(common_parameters),
        GROUPS: "\n".join(["learnerGroups:", *group_lines]),
    }
