"""`metisfl new`."""

import csv
import os
import shlex
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from metisfl import faults
from metisfl.host.extras import TABLES, how_to_install, lacking
from metisfl.user_code.entrypoints import KERAS_BACKEND
from metisfl_cli.extras import require
from metisfl_cli.parameters import parameters_option
from metisfl_cli.projects.conversations import DEFAULT_LANGUAGE_MODEL
from metisfl_cli.projects.names import plain_name
from metisfl_cli.projects.pretrained import DEFAULT_NETWORK
from metisfl_cli.projects.private import Privacy
from metisfl_cli.projects.tables import Choices, category_option
from metisfl_cli.projects.template import (
    DEFAULT_NAME,
    FRAMEWORKS,
    TASKS,
    Template,
    for_conversations,
    for_framework,
    for_images,
    for_table,
)
from metisfl_cli.projects.texts import DEFAULT_ENCODER
from metisfl_cli.shared_persons import PERSONS_SHARED, refuse_shared_persons

if TYPE_CHECKING:
    from metisfl_cli.projects.consortium import Study

_OF_DESCRIPTIONS = ("dataset", "classes", "subgroups", "held_out_from", "purpose")
"""The options that need --descriptions."""


@click.command(short_help="Write the files of a new federation.")
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path, file_okay=False))
@click.option(
    "--framework",
    type=click.Choice(FRAMEWORKS),
    default="torch",
    show_default=True,
    help="Framework of the model; script is a PyTorch script with a loop of its own.",
)
@click.option(
    "--data",
    metavar="PATH",
    type=click.Path(path_type=Path, exists=True, resolve_path=True),
    multiple=True,
    help="A folder with a subfolder of images for each class, a CSV file or other table, or a JSON file of "
    "conversations. Can be repeated, once for each site.  [default: generated data]",
)
@click.option(
    "--descriptions",
    metavar="PATH",
    type=click.Path(path_type=Path, exists=True),
    multiple=True,
    help="Write a study for external sites, from their files of `metisfl site describe`. PATH is such a file, or a "
    "folder of them. Can be repeated.",
)
@click.option("--target", metavar="COLUMN", help="The column of the table to predict.")
@click.option(
    "--task",
    type=click.Choice(list(TASKS)),
    help="Whether the target holds classes or amounts.  [default: classes if it has words, or up to 20 whole numbers]",
)
@category_option
@click.option(
    "--exclude",
    "excluded",
    metavar="COLUMN",
    multiple=True,
    help="A column that is no input, such as one that is not known when you predict. Can be repeated.",
)
@click.option(
    "--text",
    "texts",
    metavar="COLUMN",
    multiple=True,
    help="A column of free text to learn from. Can be repeated.  [default: none, unless a table has no other input]",
)
@click.option(
    "--pretrained",
    metavar="[NAME]",
    is_flag=False,
    flag_value=DEFAULT_NETWORK,
    help="Fine-tune a pretrained network for photographs, a text encoder, or a language model. NAME is a name on "
    f"Hugging Face, or a folder.  [default NAME: {DEFAULT_NETWORK}, for texts {DEFAULT_ENCODER}, and for "
    f"conversations {DEFAULT_LANGUAGE_MODEL}]",
)
@click.option(
    "--person",
    metavar="COLUMN|PATTERN",
    help="The column that identifies the person of a row or a conversation, or a regular expression that finds the "
    "person in an image's path, such as ill/patient17_2.png. No person is then both trained on and held out.  "
    "[default: the persons that the command finds]",
)
@click.option(
    "--no-person",
    is_flag=True,
    help="Look for no persons, and hold out single rows or images. A table with texts needs this or --person.",
)
@click.option(
    "--time",
    metavar="COLUMN",
    help="A column of dates, or of years beside those of months and days. The latest fifth of the rows is held out, so "
    "that the metrics describe a forecast.",
)
@click.option(
    "--no-time",
    is_flag=True,
    help="Hold out rows of the whole period. If the target follows a date, you must choose this or --time.",
)
@click.option(
    "--dataset", metavar="NAME", help="With --descriptions: the sites' data set.  [default: the table that all have]"
)
@click.option(
    "--classes",
    metavar="A,B",
    help="With --descriptions: all values of the target, with the event last. --category COLUMN=A,B lists those of an "
    "input. Put a value with a comma in double quotes.  [default: the common ones, which the descriptions list]",
)
@click.option(
    "--subgroup",
    "subgroups",
    metavar="COLUMN",
    multiple=True,
    help="With --descriptions: a category, such as sex, for whose values the result's metrics are also reported. With "
    "--exclude, it is no input. Can be repeated.",
)
@click.option(
    "--held-out-from",
    metavar="YYYY-MM-DD",
    type=click.DateTime(["%Y-%m-%d"]),
    help="With --descriptions and --time: the first day whose rows are held out.",
)
@click.option("--purpose", metavar="TEXT", help="With --descriptions: what the study is for, which the stewards read.")
@click.option(
    "--epsilon",
    metavar="E",
    type=click.FloatRange(0.01, 1000),
    help="Train with differential privacy and this budget, such as 3. The command then asks for bounds and categories "
    "in a form, because the project must not depend on the data. `metisfl price` shows what accuracy it costs.",
)
@click.option(
    "--public",
    is_flag=True,
    help="With --epsilon: the data is public or invented, so bounds, categories and persons can be taken from it.",
)
@click.option(
    "--from",
    "app_folder",
    metavar="APP_FOLDER",
    type=click.Path(path_type=Path, exists=True, file_okay=False, resolve_path=True),
    help="Move the Flower app in this folder. This runs its ServerApp in a copy of the folder.",
)
@click.option(
    "--sites",
    type=click.IntRange(min=1),
    help="With --from: the number of Flower's nodes.  [default: the app's num-supernodes, or 3]",
)
@click.option(
    "--own-aggregation/--no-own-aggregation",
    default=None,
    help="With --from: whether the app's own strategy aggregates, instead of a built-in rule.  [default: only if its "
    "result differs]",
)
@click.option(
    "--accept",
    type=click.Choice(sorted([*faults.NAMES, PERSONS_SHARED])),
    metavar="FAULT",
    multiple=True,
    help="Go on despite the fault with which this command or a run has stopped. It is written to spec.accept, and the "
    f"result then has a caveat, except for {PERSONS_SHARED}. Can be repeated.",
)
@parameters_option
def new(
    folder: Path,
    framework: str,
    data: Sequence[Path],
    descriptions: Sequence[Path],
    target: str | None,
    task: str | None,
    categories: Sequence[str],
    excluded: Sequence[str],
    texts: Sequence[str],
    pretrained: str | None,
    person: str | None,
    no_person: bool,
    time: str | None,
    no_time: bool,
    dataset: str | None,
    classes: str | None,
    subgroups: Sequence[str],
    held_out_from: datetime | None,
    purpose: str | None,
    epsilon: float | None,
    public: bool,
    app_folder: Path | None,
    sites: int | None,
    own_aggregation: bool | None,
    accept: Sequence[str],
    parameters: dict[str, str],
) -> None:
    """Create a small project in DIR that you can run without changes, and then adapt.

    learner.py has the model and loads the data, federation.yaml describes the federation, and predict.py uses the
    trained model. With --framework script, train.py replaces learner.py.

    With --data, the project trains a PyTorch model on your images, rows, texts or conversations. Three learners divide
    a single file or folder among them. If you give several, each becomes a site. The data is not copied.

    With --descriptions, you need no data. The project declares the columns that all sites share, has an external group
    for each site, and is ready for `metisfl coordinator start`.

    \b
    Examples:
      metisfl new my-federation
      metisfl new my-federation --framework sklearn
      metisfl new flowers --data flower_photos --pretrained
      metisfl new moles --data moles --person 'patient[0-9]+'
      metisfl new heart --data heart.csv --target disease -p table.missing.chol=0
      metisfl new heart --data north.csv --data south.csv --target disease
      metisfl new heart --data heart.csv --target disease --epsilon 3
      metisfl new relapse --descriptions sites --target relapse --classes no,yes --subgroup sex
      metisfl new visits --data days.csv --target visits --time day
      metisfl new tickets --data tickets.jsonl --target team --text message --person customer
      metisfl new assistant --data north.jsonl --data south.jsonl --pretrained
      metisfl new moved --from my-flower-app --sites 10
    """
    from metisfl.project.form import FORM_FILE, comment_on
    from metisfl.spec import FederationFile

    accepts_shared_persons = PERSONS_SHARED in accept
    accept = sorted(set(accept) - {PERSONS_SHARED})
    if app_folder or sites or own_aggregation is not None:
        _move_app(folder, app_folder, sites, own_aggregation, accept)
        return
    choices = Choices(
        categories, excluded, texts, person=person, no_person=no_person, time=time, no_time=no_time, accept=accept
    )
    if (epsilon and not (data or descriptions)) or (public and not epsilon):
        raise click.UsageError("--epsilon needs --data or --descriptions, and --public needs --epsilon")
    if (person and no_person) or (time and no_time):
        raise click.UsageError("--no-person excludes --person, and --no-time excludes --time")
    privacy = Privacy(f"{epsilon:g}", form=None if public else folder / FORM_FILE) if epsilon else None
    if descriptions:
        require("learner", "threadpoolctl")
        require("tables", *TABLES)
        from metisfl_cli.projects.consortium import for_descriptions

        study, choices = _study(descriptions, dataset, classes, subgroups, held_out_from, purpose, choices)
        encoder = DEFAULT_ENCODER if pretrained == DEFAULT_NETWORK else pretrained
        template = for_descriptions(study, target, task, parameters, choices, encoder, privacy)
    elif misplaced := _given(*_OF_DESCRIPTIONS):
        raise click.UsageError(f"{misplaced} needs --descriptions")
    else:
        template = _chosen_template(framework, data, target, task, parameters, pretrained, choices, privacy)
    contents = {file: text.encode() for file, text in template.files(federation_name(folder), accept).items()}
    contents |= template.binary_files
    if public and not accepts_shared_persons:
        refuse_shared_persons(FederationFile(contents["federation.yaml"].decode()).federation(()).spec, {})
    try:
        advice = "choose another folder"
        if privacy and privacy.form:
            contents["federation.yaml"] = comment_on(privacy.form).encode() + contents["federation.yaml"]
            # A corrected form is applied in its folder, where most files would be written as they are.
            kept = {file for file in contents if (folder / file).is_file() and file != "federation.yaml"}
            contents = {
                file: content
                for file, content in contents.items()
                if file not in kept or (folder / file).read_bytes() != content
            }
            advice = f"to write it again from {FORM_FILE}, remove it, or rename it if you have edited it"
        for file in contents:
            if (folder / file).exists():
                raise click.UsageError(f"{folder} already has a {file}; {advice}")
        folder.mkdir(parents=True, exist_ok=True)
        for file, content in contents.items():
            (folder / file).write_bytes(content)
    except OSError as error:
        raise click.ClickException(f"cannot write to {folder}: {error.strerror or error}") from error
    click.echo(f"wrote {', '.join(contents)} to {folder}; next:")
    if descriptions:
        _print_installation(template, framework)
        click.echo(f"  metisfl coordinator start {shlex.quote(str(folder))}")
        return
    check = f"metisfl check . --accept {PERSONS_SHARED}" if accepts_shared_persons else "metisfl check ."
    _print_next_steps(template, framework, folder, check)


def _given(*names: str) -> str | None:
    """Return the first option on the command line whose parameter has one of these names."""
    context = click.get_current_context()
    for option in context.command.params:
        if option.name in names and context.get_parameter_source(option.name) is ParameterSource.COMMANDLINE:
            return option.opts[0]
    return None


def _study(
    descriptions: Sequence[Path],
    dataset: str | None,
    classes: str | None,
    subgroups: Sequence[str],
    held_out_from: datetime | None,
    purpose: str | None,
    choices: Choices,
) -> tuple[Study, Choices]:
    """Return the options for descriptions, and the choices without the values of categories.

    Raises click.UsageError if the options do not fit together.
    """
    from metisfl_cli.projects.consortium import Study
    from metisfl_cli.projects.described_table import Facts

    options = click.get_current_context().params
    if other := _given("data", "public") or (options["framework"] != "torch" and "--framework"):
        raise click.UsageError(f"--descriptions cannot be combined with {other}")
    if options["epsilon"] and (other := _given("classes", "subgroups", "time")):
        raise click.UsageError(f"--epsilon cannot be combined with {other}; its form asks for the columns' values")
    if bool(choices.time) != bool(held_out_from):
        raise click.UsageError("descriptions have no dates, so --time and --held-out-from need each other")
    if classes is not None and options["task"] == "regression":
        raise click.UsageError("--classes cannot be combined with --task regression")

    categories = [text.partition("=") for text in choices.categories]
    facts = Facts(
        classes=() if classes is None else _values("--classes", classes),
        values={name: _values("--category", values) for name, has_values, values in categories if has_values},
        subgroups=subgroups,
        held_out_from=held_out_from.date().isoformat() if held_out_from else None,
    )
    names = [name for name, _, _ in categories]
    return Study(descriptions, dataset, purpose, facts), choices._replace(categories=names)


def _values(option: str, text: str) -> list[str]:
    """Return the values in a text with commas. Raises click.UsageError."""
    values = [value.strip() for row in csv.reader(text.splitlines(), skipinitialspace=True) for value in row]
    if len(values) < 2 or not all(values) or len(set(values)) < len(values):
        raise click.UsageError(f"{option}: list two or more different values with commas, as in no,yes")
    return values


def _move_app(
    folder: Path, app_folder: Path | None, sites: int | None, own_aggregation: bool | None, accept: Sequence[str]
) -> None:
    """Write the project for a Flower app. Raises click.UsageError if other options are given."""
    from metisfl_cli.projects.flower import write_project

    context = click.get_current_context()
    given = {name for name in context.params if context.get_parameter_source(name) is ParameterSource.COMMANDLINE}
    if app_folder is None or given - {"folder", "app_folder", "sites", "own_aggregation", "accept"}:
        if app_folder is None and sites is None:
            raise click.UsageError("--own-aggregation and --no-own-aggregation need --from")
        raise click.UsageError("--sites needs --from, and --from takes no other option")
    write_project(folder, federation_name(folder), app_folder, sites, own_aggregation, accept)
    _print_next_steps(Template("flower", "flower", ("flwr",), later_commands=()), "flower", folder)


def _print_installation(template: Template, framework: str) -> None:
    if lacking(template.extra, *template.modules):
        click.echo(f"  {how_to_install(template.extra)}")
    if template.is_private and lacking("privacy", "opacus"):
        click.echo(f"  {how_to_install('privacy')}")
    if framework == "keras" and lacking("keras", os.environ.get("KERAS_BACKEND") or "tensorflow"):
        click.echo(f"  {KERAS_BACKEND}")


def _print_next_steps(template: Template, framework: str, folder: Path, check: str = "") -> None:
    _print_installation(template, framework)
    if not folder.samefile("."):
        click.echo(f"  cd {shlex.quote(str(folder))}")
    if template.is_private:
        click.echo(f"  {check}")  # Only this command reports the values that a private run corrects.
    click.echo("  metisfl run . --output trained")
    for command in template.later_commands:
        click.echo(f"  {command}")


def _chosen_template(
    framework: str,
    data: Sequence[Path],
    target: str | None,
    task: str | None,
    parameters: dict[str, str],
    pretrained: str | None,
    choices: Choices,
    privacy: Privacy | None,
) -> Template:
    """Return the template for the kind of `data`: tables, folders of images, or none.

    Raises click.UsageError if the options do not fit together.
    """
    if data and framework != "torch":
        raise click.UsageError("--data writes a project for PyTorch; omit --data or --framework")
    if len(set(data)) < len(data):
        raise click.UsageError("--data names the same path twice; give it once, and the learners divide it")

    tables = [path for path in data if not path.is_dir()]
    mixes_tables_and_folders = 0 < len(tables) < len(data)
    if mixes_tables_and_folders:
        raise click.UsageError("--data must name only tables, or only folders of images")
    if pretrained and not data:
        raise click.UsageError("--pretrained needs a folder of images in --data, or a table with texts")
    if (choices.person or choices.no_person) and not data:
        raise click.UsageError("--person needs a table or a folder of images in --data, and so does --no-person")
    # With a target, records that have the key `prompt` are the rows of a table.
    are_conversations = not target and _has_conversations(tables)
    if tables and not are_conversations:
        encoder = DEFAULT_ENCODER if pretrained == DEFAULT_NETWORK else pretrained
        return for_table(tables, target, task, parameters, choices, encoder, privacy)
    of_tables = {
        "--category": choices.categories,
        "--exclude": choices.excluded,
        "--text": choices.texts,
        "--time": choices.time,
        "--no-time": choices.no_time,
    }
    if are_conversations:
        if not pretrained or privacy or task or parameters or any(of_tables.values()):
            raise click.UsageError(
                "--data has conversations. To fine-tune a language model on them, name it, as in --pretrained "
                f"{DEFAULT_LANGUAGE_MODEL}, and omit -p, --epsilon and the options for tables. To read them as a "
                "table, name the column to predict with --target"
            )
        source = DEFAULT_LANGUAGE_MODEL if pretrained == DEFAULT_NETWORK else pretrained
        return for_conversations(tables, source, choices.person, no_person=choices.no_person)
    for option, value in of_tables.items():
        if value:
            raise click.UsageError(f"{option} describes a table; name its file with --data")
    if target or task or parameters:
        raise click.UsageError("--target, --task and -p describe a table; name its file with --data")
    if not data:
        return for_framework(framework)
    return for_images(data, choices.person, pretrained, privacy, no_person=choices.no_person)


def _has_conversations(files: Sequence[Path]) -> bool:
    from metisfl_learner.conversations.files import has_conversations

    return any(map(has_conversations, files))


def federation_name(folder: Path) -> str:
    """Return the folder's name, converted to a valid name for a federation."""
    from metisfl.spec.federation import MAX_NAME_LENGTH

    return plain_name(folder.absolute().name, MAX_NAME_LENGTH) or DEFAULT_NAME
