"""`metisfl model export`."""

import json
import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, Literal

import click

from metisfl import faults
from metisfl.text import listed
from metisfl.user_code import given_class
from metisfl_cli.extras import require
from metisfl_cli.options import accept_diverged_option, model_option
from metisfl_cli.parameters import parameters_option

if TYPE_CHECKING:
    from metisfl.spec import Federation
    from metisfl.spec.table import TableSpec
    from metisfl.user_code.kept_code import CodeCopy
    from metisfl_driver.prediction.stored import Provenance, StoredResult
    from metisfl_learner.terms import Terms

_ANALYSES = "this run has the results of analyses, and no trained model; `metisfl results` writes them to files"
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


@click.command(short_help="Convert a trained model to the format of its framework, or to ONNX.")
@click.argument("files", metavar="[FILE]", nargs=-1, type=click.Path(path_type=Path))
@click.argument("run", type=click.Path(path_type=Path))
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
    help="Which version of a run to export. The result is the best version if the run keeps one, and "
    "otherwise the final one.  [default: result]",
)
@model_option
@click.option(
    "file_format",
    "--format",
    type=click.Choice(["framework", "onnx"]),
    default="framework",
    show_default=True,
    help="onnx writes a PyTorch predictor, with the preparation of a table's columns.",
)
@click.option(
    "--example",
    metavar="PATH",
    type=click.Path(path_type=Path, exists=True),
    help="For onnx: data that shows the shape of the inputs, if they are neither rows of a table nor images.",
)
@click.option(
    "--key",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The model key, for an archive whose models are encrypted.",
)
@click.option("--merge", is_flag=True, help="Merge adapters such as LoRA into their base model, and write all of it.")
@click.option("--learner", metavar="NAME", help="Learner of the FILE, such as silo-a-0.  [default: the first one]")
@click.option("--current-code", is_flag=True, help="Use the project's code, even if the run has a copy of its own.")
@accept_diverged_option
@parameters_option
@click.pass_context
def export(context: click.Context, /, files: tuple[Path, ...], **options: Any) -> None:
    """Write the model of RUN in the format of its framework: a folder for from_pretrained, a .keras file, a fitted
    estimator of scikit-learn, or a state dict of PyTorch. With --format onnx, write a file for ONNX Runtime, whose
    answers are first compared with those of `metisfl predict`.

    RUN is the output folder of a run, an archive of `metisfl export`, or a model's file. The command executes the run's
    own copy of its code, so only use runs that you trust.

    If the learner has no create_predictor, also give its Federation FILE. A learner of that federation is then created
    in this process, as by `metisfl check`, so some data must be on this machine.

    \b
    Examples:
      metisfl model export trained
      metisfl model export study.tar --format onnx -o served
      metisfl model export federation.yaml trained --merge -o fine-tuned
    """
    require("learner", "threadpoolctl")
    from metisfl.display.formatting import size
    from metisfl.display.status_line import status_line
    from metisfl_cli.learners import failures_shown, read_federation
    from metisfl_driver.prediction import PredictionError

    if len(files) > 1:
        raise click.UsageError("name one run, and the folder to write to with --output")
    request = _Request(file=files[0] if files else None, **options)
    request.check()
    federation = read_federation(context, request.file) if request.file else None
    if federation is not None and federation.spec.learner.command:
        raise click.UsageError(
            "a script has no export, because only it knows its model's format. Save the model after its loop or after "
            "trainer.train(), where it is the result. Or load MODEL into the script's model, without wrappers: "
            "model.load_state_dict(safetensors.torch.load_file(MODEL))"
        )

    output = request.output
    try:
        result = _open_version(context, request, federation)
        with _staging_folder(output) as staging, failures_shown(), status_line() as show:
            show("exporting the model")
            if federation is None or request.is_onnx:
                instructions = _export_predictor(request, result, staging)
            else:
                instructions = _export_learner(request, result, federation, staging)
            if result.fault_warnings:  # Whoever gets the folder has not seen this command's output.
                (staging / "WARNING.txt").write_text("\n".join([*result.fault_warnings, ""]), encoding="utf-8")
    except OSError as error:
        raise click.ClickException(f"{output} cannot be written: {error.strerror or error}") from error
    except PredictionError as error:
        advice = ""
        if isinstance(error.__cause__, NotImplementedError) and not request.is_onnx:
            command = f"metisfl model export federation.yaml {shlex.quote(str(request.run))}"
            advice = f"\nWithout a predictor, an export needs the project and some of its data: {command}"
        raise click.ClickException(f"{error}{advice}") from error

    for written in sorted(filter(Path.is_file, output.rglob("*"))):
        click.echo(f"{written}: {size(written.stat().st_size)}")
    if _lacks_tokenizer(output):
        _notify(
            "warning: the export has no tokenizer, and Transformers may silently make an empty one. Pass tokenizer= to "
            "TransformersLearner and torch_predictor, or save yours to the same folder with its save_pretrained"
        )
    if instructions:
        click.echo(instructions)


@dataclass(frozen=True)
class _Request:
    """The command's arguments and options."""

    file: Path | None
    run: Path
    output: Path
    version: Literal["result", "final", "best"] | None
    model: str | None
    file_format: str
    example: Path | None
    key: Path | None
    merge: bool
    learner: str | None
    current_code: bool
    accept: tuple[str, ...]
    parameters: dict[str, str]

    @property
    def is_onnx(self) -> bool:
        return self.file_format == "onnx"

    def check(self) -> None:
        """Raise click.ClickException if the options do not fit together, or if their packages are missing."""
        if self.output.exists() and any(self.output.iterdir()):
            raise click.UsageError(f"{self.output} is not empty; choose an empty or new folder with --output")
        if self.learner and self.file is None:
            raise click.UsageError("--learner chooses from a Federation file; name that file before the run")
        if self.example and not self.is_onnx:
            raise click.UsageError("--example is only for --format onnx")
        if self.is_onnx:
            if self.merge or self.learner:
                raise click.UsageError("--format onnx exports the whole predictor; omit --merge and --learner")
            require("onnx", "torch", "onnx", "onnxruntime", "onnxscript")


def _open_version(context: click.Context, request: _Request, federation: Federation | None) -> StoredResult:
    """Return the version to export, and say which it is. Raises click.UsageError."""
    import tarfile

    from metisfl.wire.model_choice import ModelChoiceError, WantedModel
    from metisfl.wire.model_files import chosen_model
    from metisfl_cli.copy_progress import progress_lines
    from metisfl_cli.run_folders.exported_version import chosen_file, version_line
    from metisfl_driver.prediction import PredictionError
    from metisfl_driver.prediction.confined import confinement_of
    from metisfl_driver.prediction.stored import is_unfinished, note_large_model, open_result

    run = request.run
    version = request.version or "result"
    try:
        if run.is_dir() and (run / "results.json").exists():
            raise click.UsageError(_ANALYSES)
        is_archive = not run.is_dir() and tarfile.is_tarfile(run)
        is_so_far = is_unfinished(run)
        model = request.model
        if not (is_so_far or is_archive):
            run = chosen_model(run, chosen_file(run, version if run.is_dir() else request.version), model)
            model = None
        wanted = WantedModel(version, model)
        opening = open_result(run, request.file, request.key, wanted, progress_lines(), request.accept)
        result = context.with_resource(opening)
        result = replace(result, is_chosen_by_name=request.model is not None)
    except OSError as error:
        raise click.UsageError(f"{error.filename} cannot be read: {error.strerror}") from error
    except (PredictionError, ModelChoiceError) as error:
        raise click.UsageError(str(error).replace("with --project", "before it")) from error
    if result.model is None:
        raise click.UsageError(_ANALYSES)
    if confinement := confinement_of(result.model):
        raise click.UsageError(
            "an export would run the study's code without the site's confinement; ask the coordinator for the export "
            f"or, if you trust the code, export from a copy of the folder without {confinement.name}"
        )
    result.provenance.note_other_python(_notify)
    click.echo(f"exporting {result.name}" if is_archive or is_so_far else version_line(run))
    for line in result.fault_warnings:
        _notify(line)
    note_large_model(result, _notify)
    return result


def _export_predictor(request: _Request, result: StoredResult, folder: Path) -> str:
    """Write the model that `create_predictor` builds, and return how to use it. Raises PredictionError and OSError."""
    from metisfl.project.exported_code import for_export
    from metisfl_driver.prediction.models import ModelRequest, explained, load_model
    from metisfl_driver.prediction.reads import FileReads, absolute_path
    from metisfl_learner.adapters.predictor_export import export_predictor
    from metisfl_learner.user_code.table_request import context_without_data

    example = absolute_path(request.example) if request.example else None
    reads = FileReads(_notify, data=[example] if example else [])
    with load_model(ModelRequest(result, request.parameters, is_current=request.current_code), reads) as model:
        assert model.source is not None
        learner_class, trained, predictor = model.source
        if request.is_onnx and model.description.writes_texts:
            raise click.UsageError("a language model has no export to ONNX; omit --format, and add --merge")
        if request.is_onnx:
            _notify("converting the model to ONNX, and comparing it with predict …")
            from metisfl_driver.prediction.onnx_export import export_onnx

            needs_code = predictor.read is not None
            instructions = _how_to_run_onnx(request.output, export_onnx(model, folder, example), has_read=needs_code)
        else:
            if not learner_class.export_model.__module__.startswith("metisfl_learner."):
                _notify("note: the learner's own export_model is only called with the Federation file and its data")
            with explained("the export"):
                context = context_without_data(trained.parameters)
                export_predictor(predictor, trained, learner_class.framework, folder, context, merge=request.merge)
            if model.description.writes_texts:
                return _add_language_card(request, folder, trained.parameters)
            needs_code = True
    # The copy of a notebook's run lacks the class, and has whatever other scripts lay beside the notebook.
    is_in_copy = bool(result.settings.code.files) and not given_class.is_entrypoint(result.settings.entrypoint)
    has_code = needs_code and is_in_copy and not request.current_code
    if has_code:
        for_export(result.settings).code.write(folder / "code")
    if not request.is_onnx:
        instructions = _add_preparation(request, result, folder, result.settings.reading_options)
    if has_code:
        instructions += f"\ncreate_predictor in {request.output / 'code'} shows how the model gets its inputs."
    return instructions


def _export_learner(request: _Request, result: StoredResult, federation: Federation, folder: Path) -> str:
    """Let a learner write the model, and return how to use it. Raises PredictionError, ReportedError and OSError."""
    from metisfl.wire.model_files import read_preparation
    from metisfl_cli.learners import chosen_learner
    from metisfl_cli.trial import learner as trial
    from metisfl_driver.prediction.models import read_weights
    from metisfl_learner.exits import ReportedError
    from metisfl_learner.tasks.export import export_model
    from metisfl_learner.tasks.predictor_check import has_predictor
    from metisfl_learner.user_code.loading import EntrypointError, load_class

    assert result.model is not None
    # Nothing is trained, so no fault stops the export of a model that exists.
    terms = replace(chosen_learner(federation, request.learner), accept=faults.NAMES)
    weights = read_weights(result, _notify)
    if not any(array.dtype == "float32" for array in weights.values()):  # A model in 16 bits is exported in them.
        terms = replace(terms, layout_flags=replace(terms.layout_flags, widens_16_bits=False))
    preparation = read_preparation(result.model)
    _warn_of_other_parameters(federation, terms, request.parameters, result.provenance)
    with _with_code_of_run(federation, result.provenance, is_current=request.current_code) as as_run:
        _notify(f"creating {as_run.spec.learner.entrypoint} as {terms.learner_id}")
        learner_class = load_class(as_run.spec.learner.entrypoint)
        try:
            export_model(trial.prepare(as_run, terms, request.parameters), weights, folder, merge=request.merge)
        except ReportedError as error:
            is_interrupted = isinstance(error.origin, KeyboardInterrupt)
            if isinstance(error, EntrypointError) and has_predictor(learner_class) and not is_interrupted:
                _notify(f"note: exporting the predictor, because the learner cannot be created ({error})")
            elif preparation and _has_other_columns(preparation, federation.spec.derived_table):
                raise click.ClickException(
                    f"{error}\n{result.name} was trained with another target or other columns than spec.table now "
                    "declares. Restore them for the export; the run's folder has them in its federation.yaml"
                ) from error
            else:
                raise
    if not any(folder.iterdir()):
        return _export_predictor(request, result, folder)

    if not preparation and federation.spec.table is not None:
        _notify(
            f"warning: {result.name} does not say how the table was prepared, so the export does not either; export a "
            "file that the federation has saved"
        )
    trained_with = _kept_parameters(result.provenance.copy, terms)
    return _add_preparation(request, result, folder, terms.parameters if trained_with is None else trained_with)


def _lacks_tokenizer(folder: Path) -> bool:
    """Return whether the folder has a model of Transformers that reads tokens, but no tokenizer."""
    config = folder / "config.json"
    return config.is_file() and b'"vocab_size"' in config.read_bytes() and not any(folder.glob("tokenizer*"))


def _notify(line: str) -> None:
    from metisfl.display.formatting import printable

    click.echo(printable(line), err=True)


@contextmanager
def _staging_folder(output: Path) -> Iterator[Path]:
    """Yield a temporary folder, whose files are only moved to `output` if the block succeeds."""
    is_new = not output.exists()
    output.mkdir(parents=True, exist_ok=True)
    try:
        with TemporaryDirectory(dir=output, prefix=".unfinished-") as unfinished:
            yield Path(unfinished).absolute()
            for written in list(Path(unfinished).iterdir()):
                written.rename(output / written.name)
    finally:
        if is_new and not any(output.iterdir()):
            output.rmdir()


def _add_preparation(request: _Request, result: StoredResult, folder: Path, reading: Mapping[str, str]) -> str:
    """If the model was trained on a table, write its preparation, and return instructions for predicting."""
    from metisfl.tables.preparation import Preparation
    from metisfl.wire.model_files import PREPARATION_FILE, read_preparation

    preparation = read_preparation(result.model) if result.model else ""
    if not preparation:
        return ""
    text = json.dumps(json.loads(preparation), indent=2, ensure_ascii=False)
    (folder / PREPARATION_FILE).write_text(f"{text}\n", encoding="utf-8")
    files = [file.name for file in folder.iterdir()]
    table = Preparation.model_validate_json(preparation).table
    if table.text is not None:
        return _add_card(request.output, folder, table)
    instructions = _how_to_predict(request.output, files, preparation, {**reading, **request.parameters})
    if not request.is_onnx and "README.md" not in files:  # Whoever gets the folder has not seen this command's output.
        (folder / "README.md").write_text(f"# A model of a table\n{instructions}\n", encoding="utf-8")
    return instructions


def _add_card(output: Path, folder: Path, table: TableSpec) -> str:
    """Write the card of a model of texts, which goes wherever the folder is shared, and return its text."""
    from metisfl.display.caveats import text_caveats

    if (folder / "config.json").exists():
        lines = [
            "from transformers import pipeline",
            f"pipeline('text-classification', {output.name!r})(['a new text'], truncation=True)",
        ]
    else:
        lines = [
            "from metisfl_learner.tables import read_new_rows",
            f"rows = read_new_rows({output.name!r}, 'new-rows.csv')  # rows.x has the inputs for the project's network",
        ]
        network = folder / "code" / "network.py"
        if (folder / "model.pt").exists() and network.exists() and b"def batch_of(" in network.read_bytes():
            target = table.target_column
            lines += _prediction_by_template(output.name, has_classes=bool(target and target.values))
    text = "".join(f"\nCaution: {caveat.text}.\n" for caveat in text_caveats(table))
    text += "\nTo use the model from the folder that contains it:\n\n" + "".join(f"    {line}\n" for line in lines)
    (folder / "README.md").write_text(f"# A model of texts\n{text}", encoding="utf-8")
    return text.rstrip()


def _add_language_card(request: _Request, folder: Path, parameters: Mapping[str, str]) -> str:
    """Write the card of a language model, which goes wherever the folder is shared, and return its text."""
    name = request.output.name
    revision = parameters.get("revision")
    lines = ["from transformers import pipeline"]
    if request.merge:
        lines.append(f"chat = pipeline('text-generation', {name!r})")
    else:
        # The adapter's tokenizer has a chat template even if that of the base has none.
        arguments = f"{parameters['base']!r}, revision={revision!r}, tokenizer={name!r}"
        lines.append(f"chat = pipeline('text-generation', {arguments})")
        lines.append(f"chat.model.load_adapter({name!r})")
    lines.append("print(chat([{'role': 'user', 'content': 'Hello'}])[0]['generated_text'][-1]['content'])")
    base = parameters["base"] + (f", revision {revision}" if revision else "")
    text = (
        f"\nThe base model is {base}. Its licence applies, and its files have the checksum {parameters['checksum']}.\n"
        "\nCaution: a language model can repeat its training texts word for word.\n"
        "\nTo use the model from the folder that contains it:\n\n" + "".join(f"    {line}\n" for line in lines)
    )
    (folder / "README.md").write_text(f"# A fine-tuned language model\n{text}", encoding="utf-8")
    return text.rstrip()


def _prediction_by_template(folder: str, *, has_classes: bool) -> list[str]:
    """Return the lines that predict `rows` with the network that `metisfl new` writes for texts."""
    answer = "rows.classes[outputs.argmax()]" if has_classes else "outputs.item()"
    return [
        "import runpy, torch",
        f"model = runpy.run_path({f'{folder}/code/network.py'!r})['Network'](rows).eval()",
        f"model.load_state_dict(torch.load({f'{folder}/model.pt'!r}))",
        "for row in rows.x:",
        "    outputs = model(**model.batch_of([row]))",
        f"    print({answer})",
    ]


def _how_to_run_onnx(output: Path, description: Mapping[str, Any], *, has_read: bool) -> str:
    """Return instructions for an ONNX export. The indented lines form a Python program."""
    inputs = description["inputs"]
    lines = [
        "import os",
        "os.environ.setdefault('ORT_DISABLE_TELEMETRY', '1')  # or the import reports to Microsoft",
        "import numpy as np, onnxruntime",
        f"session = onnxruntime.InferenceSession({str(output / 'model.onnx')!r})",
        f"[{', '.join(description['outputs'])}] = session.run(None, {{",
    ]
    for name, entry in inputs.items():
        if "values" in entry:
            example = f"np.array([{entry['values'][0]!r}])"
        elif "mean" in entry:
            example = f"np.array([{entry['mean']:.4g}], 'float64')"
        else:
            example = f"np.zeros({[1, *entry['shape'][1:]]}, {entry['type']!r})"
        lines.append(f"    {name!r}: {example},")
    text = f"\nONNX Runtime gives the same answers as predict. {output / 'model.json'} describes all inputs:\n\n"
    text += "".join(f"    {line}\n" for line in [*lines, "})"])
    if image := description.get("image"):
        text += f"\nTo prepare an image: {image['steps']}, with the mean {image['mean']} and the deviation "
        text += f"{image['deviation']}."
    elif has_read:
        text += "\nThe graph takes what the predictor's function read yields. Repeat all steps of that function."
    if derived := [name for name, entry in inputs.items() if "derived" in entry]:
        text += f"\nCompute these inputs from the table's other columns: {listed(derived)}"
    return text


def _has_other_columns(preparation: str, declared: TableSpec | None) -> bool:
    """Whether the model was trained with another target or other columns than the `declared` ones."""
    from metisfl.tables.preparation import Preparation

    trained_table = Preparation.model_validate_json(preparation).table
    return declared is None or trained_table.target != declared.target or trained_table.columns != declared.columns


def _how_to_predict(output: Path, files: list[str], preparation: str, parameters: dict[str, str]) -> str:
    """Return instructions for predicting from a table with the exported model.

    The indented lines of the text form a Python program.
    """
    from metisfl.tables.preparation import Preparation
    from metisfl_reader.options import PREFIX

    lines = [
        "from metisfl_learner.tables import read_inputs",
        f"x = read_inputs({str(output)!r}, 'new-rows.csv')",
    ]
    for name, program in _PREDICTION.items():
        file = output / name
        if name in files:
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


@contextmanager
def _with_code_of_run(federation: Federation, provenance: Provenance, *, is_current: bool) -> Iterator[Federation]:
    """Let the block import the code that made the model, and yield the federation with its entrypoint."""
    from metisfl_driver.prediction.code import code_for_program

    learner = federation.spec.learner
    code = code_for_program(provenance, learner.entrypoint, _notify, is_current=is_current, option="--current-code")
    with code as entrypoint:
        learner = learner.model_copy(update={"entrypoint": entrypoint})
        yield federation.model_copy(update={"spec": federation.spec.model_copy(update={"learner": learner})})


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
    from metisfl_reader.options import PREFIX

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
