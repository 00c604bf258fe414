"""`metisfl model export`."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import click

from metisfl.text import listed
from metisfl_cli.extras import require
from metisfl_cli.parameters import parameters_option

if TYPE_CHECKING:
    from metisfl.spec import Federation
    from metisfl.spec.table import TableSpec
    from metisfl.user_code.kept_code import CodeCopy
    from metisfl_driver.prediction.stored import Provenance
    from metisfl_learner.terms import Terms

_SHOWN_CLASSES = 10
_PREDICTION = {
    "model.joblib": ["import joblib", "predicted = joblib.load({file}).predict(x)"],
    "model.keras": ["import keras", "outputs = keras.saving.load_model({file}).predict(x)"],
    "model.pt": [
        "import torch",
        "model.load_state_dict(torch.load({file}))  # a model as the learner builds it",
        "outputs = model.eval()(torch.from_numpy(x))",
    ],
}
"""For each kind of exported file, the lines of Python that compute its outputs for the inputs `x`."""


@click.command(short_help="Convert a trained model to the format of its framework.")
@click.argument("file", type=click.Path(path_type=Path))
@click.argument("model", type=click.Path(path_type=Path))
@click.option(
    "-o",
    "--output",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path("exported"),
    show_default=True,
    help="New or empty folder to write to.",
)
@click.option(
    "--version",
    type=click.Choice(["result", "final", "best"]),
    help="Which version of a run's folder to export. The result is the best version if the run keeps one, and "
    "otherwise the final one.  [default: final]",
)
@click.option("--merge", is_flag=True, help="Merge adapters such as LoRA into their base model, and write all of it.")
@click.option("--learner", metavar="NAME", help="Learner of the FILE, such as silo-a-0.  [default: the first one]")
@click.option("--current-code", is_flag=True, help="Use the code beside FILE, even if the run has a copy of its own.")
@parameters_option
@click.pass_context
def export(
    context: click.Context,
    file: Path,
    model: Path,
    output: Path,
    version: str | None,
    merge: bool,
    learner: str | None,
    current_code: bool,
    parameters: dict[str, str],
) -> None:
    """Write MODEL in the format of its framework: a folder for from_pretrained, a .keras file, a fitted estimator of
    scikit-learn, or a state dict of PyTorch. These are loaded again and compared with MODEL. A model that was trained
    on a table comes with the preparation of its inputs.

    MODEL is a safetensors file of the federation in FILE, or the output folder of a run. A learner of that federation
    is created in this process, as by `metisfl check`, so some data must be on this machine. If the code has changed
    since the run, the command executes the run's own copy of it.

    \b
    Examples:
      metisfl model export federation.yaml trained --version result -o adapter
      metisfl model export federation.yaml trained --version result --merge -o fine-tuned
    """
    require("learner", "threadpoolctl")
    from metisfl.display.formatting import size
    from metisfl.wire.model_files import is_of_mock_run, read_model, read_preparation
    from metisfl_cli.learners import chosen_learner, failures_shown, read_federation
    from metisfl_cli.run_folders.exported_version import chosen_file, version_lines
    from metisfl_cli.trial import learner as trial
    from metisfl_driver.prediction import PredictionError
    from metisfl_driver.prediction.stored import Provenance
    from metisfl_learner.tasks.export import export_model

    federation = read_federation(context, file)
    if federation.spec.learner.command:
        raise click.UsageError(
            "a script has no export, because only it knows its model's format. Save the model after its loop or after "
            "trainer.train(), where it is the final one. Or load MODEL into the script's model, without wrappers: "
            "model.load_state_dict(safetensors.torch.load_file(MODEL))"
        )

    terms = chosen_learner(federation, learner)
    try:
        if output.exists() and any(output.iterdir()):
            raise click.UsageError(f"{output} is not empty; choose an empty or new folder with --output")
        model = chosen_file(model, version)
        weights = read_model(model)
        preparation = read_preparation(model)
        provenance = Provenance.of_model(model)
        with model.open("rb") as opened:
            if is_of_mock_run(opened):
                click.echo(f"warning: {model} is of a mock run on invented rows; the export does not say so", err=True)
    except OSError as error:
        raise click.UsageError(f"{error.filename} cannot be read: {error.strerror}") from error
    except (PredictionError, ValueError) as error:
        raise click.UsageError(str(error)) from error

    click.echo("\n".join(version_lines(model)))
    _warn_of_other_parameters(federation, terms, parameters, provenance)
    federation = _with_code_of_run(context, federation, provenance, is_current=current_code)
    click.echo(f"creating {federation.spec.learner.entrypoint} as {terms.learner_id}", err=True)
    try:
        with _staging_folder(output) as staging, failures_shown():
            export_model(trial.prepare(federation, terms, parameters), weights, staging, merge=merge)
            if preparation:
                _write_preparation(preparation, staging)
    except OSError as error:
        raise click.ClickException(f"{output} cannot be written: {error.strerror or error}") from error
    except click.ClickException as error:
        if preparation and _has_other_columns(preparation, federation.spec.derived_table):
            raise click.ClickException(
                f"{error.message}\n{model} was trained with another target or other columns than spec.table now "
                "declares. Restore them for the export; the run's folder has them in its federation.yaml"
            ) from error
        raise

    for written in sorted(filter(Path.is_file, output.rglob("*"))):
        click.echo(f"{written}: {size(written.stat().st_size)}")
    if preparation:
        trained_with = _kept_parameters(provenance.copy, terms)
        reading = terms.parameters if trained_with is None else trained_with
        click.echo(_how_to_predict(output, preparation, {**reading, **parameters}))
    elif federation.spec.table is not None:
        click.echo(
            f"warning: {model} does not say how the table was prepared, so the export does not either; export a file "
            "that the federation has saved",
            err=True,
        )


@contextmanager
def _staging_folder(output: Path) -> Iterator[Path]:
    """Yield a temporary folder, whose files are only moved to `output` if the block succeeds."""
    output.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=output, prefix=".unfinished-") as unfinished:
        yield Path(unfinished)
        for written in list(Path(unfinished).iterdir()):
            written.rename(output / written.name)


def _write_preparation(preparation: str, folder: Path) -> None:
    from metisfl.wire.model_files import PREPARATION_FILE

    text = json.dumps(json.loads(preparation), indent=2, ensure_ascii=False)
    (folder / PREPARATION_FILE).write_text(f"{text}\n", encoding="utf-8")


def _has_other_columns(preparation: str, declared: TableSpec | None) -> bool:
    """Whether the model was trained with another target or other columns than the `declared` ones."""
    from metisfl.tables.preparation import Preparation

    trained_table = Preparation.model_validate_json(preparation).table
    return declared is None or trained_table.target != declared.target or trained_table.columns != declared.columns


def _how_to_predict(output: Path, preparation: str, parameters: dict[str, str]) -> str:
    """Return instructions for predicting from a table with the exported model.

    The indented lines of the text form a Python program.
    """
    from metisfl.tables.preparation import Preparation
    from metisfl_learner.tables.options import PREFIX

    lines = [
        "from metisfl_learner.tables import read_inputs",
        f"x = read_inputs({str(output)!r}, 'new-rows.csv')",
    ]
    for name, program in _PREDICTION.items():
        file = output / name
        if file.exists():
            lines += [line.format(file=repr(str(file))) for line in program]
    text = (
        "\nThe model takes prepared inputs (filled, scaled and one-hot encoded), and gives wrong results for the "
        "table's own columns.\nTo predict from a table:\n\n" + "".join(f"    {line}\n" for line in lines)
    )

    options = {name: value for name, value in parameters.items() if name.startswith(PREFIX)}
    if options:
        text += (
            "\nThe model does not store how a file is written. For one like this learner's, also pass\n"
            f"parameters={options!r}\n"
        )

    target = Preparation.model_validate_json(preparation).table.target_column
    if target is not None and target.values:
        classes = listed((f"{index} is {value!r}" for index, value in enumerate(target.values)), _SHOWN_CLASSES)
        text += f"\nClasses are indices into the declared values of {target.name!r}: {classes}\n"
    return text.rstrip()


def _with_code_of_run(
    context: click.Context, federation: Federation, provenance: Provenance, *, is_current: bool
) -> Federation:
    """Let this process import the code that made the model, and return the federation with its entrypoint."""
    from metisfl_driver.prediction.code import code_for_program

    learner = federation.spec.learner
    notify = partial(click.echo, err=True)
    code = code_for_program(provenance, learner.entrypoint, notify, is_current=is_current, option="--current-code")
    entrypoint = context.with_resource(code)
    learner = learner.model_copy(update={"entrypoint": entrypoint})
    return federation.model_copy(update={"spec": federation.spec.model_copy(update={"learner": learner})})


def _kept_parameters(copy: CodeCopy | None, learner: Terms) -> Mapping[str, str] | None:
    """Return the parameters that a copy has for the learner's group, or None if it has none."""
    return copy.parameters.get(learner.learner_id.rpartition("-")[0]) if copy else None


def _warn_of_other_parameters(
    federation: Federation, chosen: Terms, given: dict[str, str], provenance: Provenance
) -> None:
    """Warn if the run had other parameters than the learner that exports its model, except for the `given` ones.

    A parameter such as LoRA's alpha changes a model's predictions, but not the names and shapes of its tensors.
    """
    from metisfl.user_code.credentials import is_secret_parameter
    from metisfl.user_code.kept_code import CodeCopy, CodeFiles
    from metisfl_cli.learners import learners_of
    from metisfl_learner.tables.options import PREFIX

    if (run_parameters := _kept_parameters(provenance.copy, chosen)) is not None:
        # A copy lacks secrets, so it is compared with one of today's parameters.
        parameters = _kept_parameters(CodeCopy.of(federation.spec, CodeFiles()), chosen) or {}
    elif provenance.record is not None:
        as_run = provenance.record.federation
        parameters_by_learner = {learner.learner_id: learner.parameters for learner in learners_of(as_run)}
        run_parameters = parameters_by_learner.get(chosen.learner_id, as_run.spec.learner.parameters)
        parameters = chosen.parameters
    else:  # The model is not in the folder of a run.
        return

    # The symmetric difference has the parameters that only one side sets, or that have different values.
    differing_names = {name for name, _ in run_parameters.items() ^ parameters.items()}
    # Reading options only describe the files on this machine.
    names = sorted(name for name in differing_names - given.keys() if not name.startswith(PREFIX))
    if not names:
        return
    changes = []
    for name in names:
        if name not in run_parameters:
            changes.append(f"without {name}")
        else:
            value = "VALUE" if is_secret_parameter(name, run_parameters[name]) else run_parameters[name]
            changes.append(f"with -p {shlex.quote(f'{name}={value}')}")
    click.echo(
        f"warning: the run had other values of the parameters {', '.join(names)}; if the model depends on them, "
        f"export it again {', '.join(changes)}",
        err=True,
    )
