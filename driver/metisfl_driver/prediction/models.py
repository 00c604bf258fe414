"""Turns a stored result into a model that predicts batch by batch: a learner's predictor, or boosted trees."""

import os
import re
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import islice, permutations
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.api.analyses import TreesResult
from metisfl.exits import DataError
from metisfl.host.extras import TABLES, lacking
from metisfl.host.progress import Progress, unreported
from metisfl.sites.floors import MIN_COUNT
from metisfl.sites.language_models import has_language_model
from metisfl.spec.derived import Recipe, input_columns, read_table, recipe_of
from metisfl.tables.preparation import Preparation, is_missing
from metisfl.text import listed, plural
from metisfl.user_code import given_class
from metisfl.user_code.entrypoints import explain
from metisfl.user_code.kept_code import CodeCopy
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT
from metisfl.wire import model_files
from metisfl.wire.model_choice import WantedModel
from metisfl.wire.model_files import is_of_mock_run, read_model, read_preparation
from metisfl_analyses.trees import prediction as trees
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.code import current_code, kept_code, with_kept_paths
from metisfl_driver.prediction.far_inputs import moments_of
from metisfl_driver.prediction.given_data import GivenData, GivenPath, Texts
from metisfl_driver.prediction.missing_inputs import complete_columns
from metisfl_driver.prediction.reads import FileReads
from metisfl_driver.prediction.stored import StoredResult, open_result, warn_of_global_model
from metisfl_learner.learner import Learner
from metisfl_learner.prediction import NewExample, Predictor, TextPredictor, TrainedModel
from metisfl_learner.user_code.loading import EntrypointError, load_class
from metisfl_learner.user_code.table_request import options_in_code
from metisfl_reader.options import PREFIX, YES_NO_PAIRS, respelling

if TYPE_CHECKING:
    from metisfl_driver.prediction.tables import TableReader
    from metisfl_reader.reading import TableRows

_ROWS_IN_BATCH = 8192
_EXAMPLES_IN_BATCH = 32
_SUM_TOLERANCE = 0.02
"""How far the probabilities of an example may be from a sum of 1. Those of 16 bits are that inexact."""


@dataclass(frozen=True)
class ModelRequest:
    """Says which model to load."""

    result: StoredResult
    parameters: Mapping[str, str]
    """The parameters that override those of the run."""

    analysis: str | None = None
    is_current: bool = False
    """Whether today's code is used even if the run has a copy."""

    accept: Collection[str] = ()
    """The faults that the user has accepted."""

    @property
    def coverage_note(self) -> str | None:
        """The note for whoever sees the run's metrics, if these lack some held-out examples."""
        coverage = self.result.provenance.coverage
        return f"note: the run has measured metrics of this version only {coverage}" if coverage else None


@contextmanager
def opened_request(
    run: str | os.PathLike[str],
    parameters: Mapping[str, str] | None,
    analysis: str | None,
    project: str | os.PathLike[str] | None,
    key: str | os.PathLike[str] | None,
    *,
    is_current: bool,
    model: str | None = None,
    accept: Collection[str] = (),
    progress: Progress = unreported,
) -> Iterator[ModelRequest]:
    """Yield the request for the arguments of `metisfl.predict`. Raises PredictionError."""
    project_path = Path(project) if project else None
    key_file = Path(key) if key else None
    with open_result(Path(run), project_path, key_file, WantedModel("result", model), progress, accept) as result:
        yield ModelRequest(result, dict(parameters or {}), analysis, is_current, tuple(accept))


@dataclass(frozen=True)
class Description:
    """What is known about a model outside of the process that runs it."""

    classes: Sequence[str]
    labels: Sequence[Any]
    """The classes with the types that predictions have."""

    held_out: Mapping[str, float]
    noun: str
    """What the model calls an example."""

    target: str | None
    inputs: Mapping[str, Mapping[str, Any]]
    """The declaration of each column that the model reads."""

    has_tokenizer: bool = False
    """Whether the examples of a model without a table are texts."""

    features: Sequence[str] = ()
    """The columns that are the model's inputs, which may be derived from those that it reads."""

    min_count: int = MIN_COUNT
    writes_texts: bool = False
    """Whether this is a language model."""


PERSON = "\nperson"
"""The key of each example's person among the identifiers of a labelled batch. No heading looks like it."""


DIGEST = "\ndigest"
"""The key of the digest of each row's inputs and target, if `Scoring.with_digests` asks for it."""


def subgroup_key(column: str) -> str:
    return f"\nby {column}"


@dataclass(frozen=True)
class Scoring:
    """What an evaluation asks of a table beyond its true answers."""

    by: Sequence[str] = ()
    """The columns whose values the batches' identifiers get, each under its `subgroup_key`."""

    shuffled: Sequence[str] = ()
    """With these inputs, each row is predicted once for each of them, while its values are shuffled among the rows."""

    with_digests: bool = False


@dataclass(frozen=True)
class Batch:
    """The predictions for consecutive examples."""

    identifiers: Mapping[str, Sequence[Any]]
    """The columns that identify the examples. The first is "row" or "example"."""

    outputs: NDArray[Any]
    """Probabilities of shape (examples, classes), or numbers of shape (examples,). A language model has its texts as
    objects of shape (examples,), or for an evaluation a row with each example's `Score`."""

    targets: NDArray[Any] | None = None
    """For an evaluation: the index of each example's class, or its number."""

    threshold: float | None = None
    """The probability from which the second of two classes is predicted, in place of the more probable class."""

    shuffled: str = ""
    """The input whose values were shuffled for these predictions."""

    @property
    def predicted(self) -> NDArray[np.intp]:
        """For a classifier: the index of the class that is predicted for each example."""
        if self.threshold is None:
            return np.asarray(self.outputs.argmax(axis=1))
        return (self.outputs[:, 1] >= self.threshold).astype(np.intp)


class Source(NamedTuple):
    """What a learner's code has made of a result."""

    learner_class: type[Learner]
    trained: TrainedModel
    predictor: Predictor


def prediction_headings(classes: Sequence[str]) -> list[str]:
    return ["prediction", *(f"probability of {name}" for name in classes)]


@dataclass(frozen=True)
class TableModel:
    """A model of the rows of a table. Its methods raise PredictionError."""

    classes: Sequence[str]
    reader: TableReader
    prepare: Callable[[TableRows, NDArray[np.intp]], NDArray[np.float32]]
    """The function that returns the model's inputs for some rows."""

    predict: Callable[[NDArray[np.float32]], Any]
    held_out: Mapping[str, float]
    """The metrics that the run has reported."""

    positions: Mapping[str, Sequence[int]]
    """Where each input is among the columns that `prepare` returns. It is empty unless that is a plain array."""

    why_no_scores: str = ""
    source: Source | None = None

    @property
    def description(self) -> Description:
        columns = self.reader.input_columns
        inputs = {each.name: each.model_dump(mode="json", by_alias=True, exclude_none=True) for each in columns}
        return Description(
            list(self.classes),
            list(self.labels),
            dict(self.held_out),
            "row",
            self.reader.target,
            inputs,
            features=list(self.reader.inputs),
            min_count=self.reader.recipe.table.min_count,
        )

    @property
    def labels(self) -> Sequence[Any]:
        """The classes as truth values or numbers, if all of them are written like those, and otherwise as texts."""
        if {name.lower() for name in self.classes} == {"false", "true"}:
            return [name.lower() == "true" for name in self.classes]
        # A code such as 01 stays a text.
        if not all(re.fullmatch(r"-?(0|[1-9][0-9]{0,14})(\.[0-9]+)?", name) for name in self.classes):
            return self.classes
        numbers = list(map(float if "." in "".join(self.classes) else int, self.classes))
        return numbers if len(set(numbers)) == len(numbers) else self.classes

    def batches(self, data: GivenData, *, labelled: bool, scoring: Scoring | None = None) -> Iterator[Batch]:
        from metisfl_learner.tables.new_rows import identifying_columns
        from metisfl_reader.digests import value_digests

        if isinstance(data, list):
            raise PredictionError("this model reads one table at a time")
        if data is None:
            raise PredictionError(
                "this model needs the path of a table, or a pandas DataFrame with the columns' names, or records that "
                "have one value for each column"
            )
        if labelled and self.why_no_scores:
            raise PredictionError(f"the model cannot be scored, because {self.why_no_scores}")
        notify = self.reader.notify
        taken = prediction_headings(self.classes)
        scoring = scoring or Scoring()
        texts = {subgroup_key(column): column for column in scoring.by}
        if person := self.reader.recipe.table.person:
            texts[PERSON] = person
        random = np.random.default_rng(0)
        for rows in self.reader.labelled_rows(data, texts) if labelled else self.reader.all_rows(data):
            identifiers = identifying_columns(rows, taken, lambda text: notify(f"warning: {text}"))
            identifiers |= {key: rows.columns[key].tolist() for key in texts if key in rows.columns}
            if lacking := [column for column in scoring.by if subgroup_key(column) not in identifiers]:
                raise PredictionError(f"{rows.name} has no column '{lacking[0]}' to form subgroups by")
            if labelled and person and PERSON not in identifiers:
                notify(f"note: {rows.name} has no column '{person}', so the intervals take each row for another person")
            if scoring.with_digests:
                columns = [*self.reader.inputs, str(self.reader.target)]
                identifiers[DIGEST] = value_digests(rows.columns, columns, len(rows.numbers)).tolist()
            targets = self._targets(rows) if labelled else None
            order = random.permutation(len(rows.numbers)) if scoring.shuffled else None
            size = _EXAMPLES_IN_BATCH if self.reader.recipe.texts else _ROWS_IN_BATCH
            for start in range(0, len(rows.numbers), size):
                part = slice(start, start + size)
                indices = np.arange(*part.indices(len(rows.numbers)))
                names = {heading: values[part] for heading, values in identifiers.items()}
                if order is None:
                    with explained("the predictor"):
                        inputs = self.prepare(rows, indices)
                    yield Batch(names, self._outputs(inputs, names["row"]), None if targets is None else targets[part])
                    continue
                for name, inputs in self._shuffled_inputs(rows, indices, order, scoring.shuffled):
                    yield Batch({}, self._outputs(inputs, names["row"]), shuffled=name)

    def _outputs(self, inputs: Any, row_numbers: Sequence[int]) -> NDArray[Any]:
        with explained("the predictor"):
            outputs = self.predict(inputs)
        return checked_outputs(outputs, self.classes, "row ", row_numbers)

    def _shuffled_inputs(
        self, rows: TableRows, part: NDArray[np.intp], order: NDArray[Any], names: Sequence[str]
    ) -> Iterator[tuple[str, Any]]:
        """Yield each name with the model's inputs for some rows, if that column alone is put into this `order`."""
        if not self.positions:
            for name in names:
                shuffled = replace(rows, columns={**rows.columns, name: rows.columns[name][order]})
                yield name, self.prepare(shuffled, part)
            return

        # Preparing all columns for each name would take a time that grows with the square of their number.
        intact, reordered = self.prepare(rows, part), self.prepare(rows, order[part])
        for name in names:
            inputs = intact.copy()  # A predictor may change its argument.
            inputs[:, self.positions[name]] = reordered[:, self.positions[name]]
            yield name, inputs

    def _targets(self, rows: TableRows) -> NDArray[Any]:
        """Return the true answers. The column of a binary outcome of boosted trees may be declared as a number."""
        name = str(self.reader.target)
        values = rows.columns[name]
        if self.classes and (is_other := ~np.isin(values, range(len(self.classes)))).any():
            raise PredictionError(f"{rows.name}: row {rows.numbers[is_other][0]}, column '{name}': it must be 0 or 1")
        return values.astype(np.intp if self.classes else np.float64)


@dataclass(frozen=True)
class ExampleModel:
    """A model of examples that the learner's code reads, such as images. Its methods raise PredictionError."""

    classes: Sequence[str]
    read: Callable[[Path], Any]
    predict: Callable[[list[Any]], Any]
    held_out: Mapping[str, float]
    notify: Notify
    source: Source

    @property
    def description(self) -> Description:
        has_tokenizer = self.source.predictor.tokenizer is not None
        return Description(
            list(self.classes), list(self.labels), dict(self.held_out), "example", None, {}, has_tokenizer
        )

    @property
    def labels(self) -> Sequence[Any]:
        """The classes with the types that the predictor has given them."""
        given = self.source.predictor.classes
        return self.classes if given is None else [np.asarray(label).item() for label in given]

    def batches(self, data: GivenData, *, labelled: bool, scoring: Scoring | None = None) -> Iterator[Batch]:
        examples = self._examples(data, labelled=labelled)
        while batch := list(islice(examples, _EXAMPLES_IN_BATCH)):
            names = [example.name for example in batch]
            targets = np.array([self._target(example) for example in batch]) if labelled else None
            with explained("the predictor"):
                outputs = self.predict([example.input for example in batch])
            yield Batch({"example": names}, checked_outputs(outputs, self.classes, "", names), targets)

    def _examples(self, data: GivenData, *, labelled: bool) -> Iterator[NewExample]:
        if isinstance(data, Texts):
            yield from (NewExample(str(number), text) for number, text in enumerate(data.texts, 1))
            return
        if not isinstance(data, list | GivenPath):
            raise PredictionError("this model reads files or folders, so the data must be their paths")
        paths = data if isinstance(data, list) else [data]
        if missing := [str(path) for path in paths if not Path(path).exists()]:
            raise PredictionError(f"{missing[0]} does not exist")
        unlabelled = 0
        for path in paths:
            with explained(f"reading {path}"):
                for fields in self.read(Path(path)):
                    example = NewExample(*fields)
                    if labelled and example.target is None:
                        unlabelled += 1
                    else:
                        yield example._replace(name=path.as_given(str(example.name)))
        if unlabelled:
            self.notify(f"left out {plural(unlabelled, 'example')} without a true answer")

    def _target(self, example: NewExample) -> float:
        """Return the index of an example's class, or its number."""
        if self.classes:
            if str(example.target) not in self.classes:
                raise PredictionError(
                    f"{example.name} has the class '{example.target}', which is not among {listed(self.classes)}"
                )
            return self.classes.index(str(example.target))
        if not isinstance(example.target, int | float | np.number) or not np.isfinite(example.target):
            raise PredictionError(f"{example.name} has the target {example.target!r}, and the model predicts numbers")
        return float(example.target)


@dataclass(frozen=True)
class LanguageModel(ExampleModel):
    """A model that answers prompts. Each example is a batch, because a single answer can take seconds."""

    score: Callable[[Any], Sequence[float]]

    @property
    def description(self) -> Description:
        return replace(super().description, writes_texts=True)

    def batches(self, data: GivenData, *, labelled: bool, scoring: Scoring | None = None) -> Iterator[Batch]:
        for name, given, _ in self._examples(data, labelled=False):
            try:
                with explained("the predictor"):
                    output = self.score(given) if labelled else self.predict(given)
            except PredictionError as error:
                raise PredictionError(f"{name}: {error}") from error
            yield Batch({"example": [name]}, np.array([output], np.float64 if labelled else object))


Model = TableModel | ExampleModel


@contextmanager
def load_model(request: ModelRequest, reads: FileReads) -> Iterator[Model]:
    """Yield a model. Raises PredictionError.

    The block has other modules, and may have another working folder. Only a process that belongs to the project may
    therefore call this.
    """
    result, parameters, notify = request.result, request.parameters, reads.notify
    if result.model is None:
        yield _trees(result, parameters, request.analysis, notify)
        return
    if request.analysis is not None:
        raise PredictionError(f"{result.name} is a trained model, and has no analyses; omit --analysis")
    if result.settings.entrypoint == SCRIPT:
        raise PredictionError(
            "the model was trained by a script, and only that script can build it. Load the weights into the script's "
            f"model: model.load_state_dict(safetensors.torch.load_file({str(result.model)!r}))"
        )
    trained = _trained_model(result, result.model, notify)
    is_kept = bool(result.settings.code.files) and not request.is_current
    with _code_of(result, trained.parameters, reads, is_kept=is_kept) as of_run, reads.applied():
        trained = replace(trained, parameters={**of_run, **parameters})
        learner_class, predictor = _create_predictor(result, trained, reads, is_kept=is_kept)
        if predictor.classes is not None:
            trained = replace(trained, classes=[str(name) for name in predictor.classes])
        held_out = result.provenance.held_out_metrics
        source = Source(learner_class, trained, predictor)
        if isinstance(predictor, TextPredictor) and predictor.read is not None:
            yield LanguageModel((), predictor.read, predictor.predict, held_out, notify, source, predictor.score)
            return
        if predictor.read is not None:
            yield ExampleModel(trained.classes, predictor.read, predictor.predict, held_out, notify, source)
            return
        preparation = trained.preparation
        if preparation is None:
            raise PredictionError("the model was not trained with spec.table, so its Predictor needs the function read")

        table = preparation.table
        reader = _table_reader(
            recipe_of(table),
            input_columns(table),
            table.target,
            _reading_options(result.settings, parameters, notify),
            notify,
            _options_in_code(learner_class, trained.parameters, notify),
        )
        statistics = result.provenance.statistics
        yield TableModel(
            classes=trained.classes,
            reader=replace(reader, moments=moments_of(preparation, statistics), complete=complete_columns(statistics)),
            prepare=lambda rows, part: rows.inputs(preparation, part),
            predict=predictor.predict,
            held_out=held_out,
            positions={} if reader.recipe.texts else preparation.positions,
            why_no_scores=_why_no_scores(preparation, trained.classes),
            source=source,
        )


def read_weights(result: StoredResult, notify: Notify) -> model_files.Model:
    """Read the model of a result, and warn if it has not learned from real data. Raises PredictionError."""
    assert result.model is not None
    try:
        weights = read_model(result.model)
        with result.model.open("rb") as opened:
            if is_of_mock_run(opened):
                notify(f"warning: {result.name} is of a mock run on invented rows, so its predictions mean nothing")
        if model_files.is_untrained_model(result.model) or result.provenance.is_untrained:
            notify(f"warning: {result.name} is untrained: it has the initial weights, so its predictions mean nothing")
        elif result.provenance.version == 0:
            notify(f"note: {result.name} is the run's initial model, which has learned nothing from the run's data")
        if not result.is_chosen_by_name:
            warn_of_global_model(result.name, result.model, notify)
    except (OSError, ValueError) as error:
        raise PredictionError(str(error)) from error
    return weights


def _trained_model(result: StoredResult, file: Path, notify: Notify) -> TrainedModel:
    weights = read_weights(result, notify)
    try:
        stored = read_preparation(file)
        preparation = Preparation.model_validate_json(stored) if stored else None
    except (OSError, ValueError) as error:
        raise PredictionError(str(error)) from error
    parameters = next(iter(result.settings.parameters.values()), {})
    classes = preparation.classes if preparation else list(weights.input_names.names("classes"))
    return TrainedModel(weights, parameters, classes, preparation)


@contextmanager
def _code_of(
    result: StoredResult, parameters: Mapping[str, str], reads: FileReads, *, is_kept: bool
) -> Iterator[Mapping[str, str]]:
    """Let the block import the model's code, and yield the parameters for that code."""
    # A run's folder has the files of a ConfigMap, and the class of a notebook.
    folder = result.provenance.folder
    own = [folder.source] if folder and folder.source.is_dir() else []
    reads.expected |= {path.resolve() for path in (*own, result.model) if path}
    if folder:
        reads.expected.add(folder.row_hashes.resolve())  # `evaluate` reads them while the model is loaded.
    reads.watched = [result.project.resolve(), Path.cwd()]
    if not is_kept:
        # A project's file of that name replaces a stored class that this Python cannot run.
        has_class = (result.project / f"{given_class.MODULE}.py").is_file()
        folders = [result.project] if has_class else [*own, result.project]
        with current_code(result.provenance, result.settings.entrypoint, folders, reads):
            yield parameters
        return
    is_project = any((result.project / name).is_file() for name in result.settings.code.files)
    with kept_code(result.provenance, result.settings, result.project if is_project else None, reads) as copy:
        yield with_kept_paths(parameters, result.settings, copy)


def _create_predictor(
    result: StoredResult, trained: TrainedModel, reads: FileReads, *, is_kept: bool
) -> tuple[type[Learner], Predictor]:
    """Import the learner's class, and let it build the model. Raises PredictionError."""
    advice = "\nThis is the run's copy of the code. To use the project as it is today, add --current-code"
    if given_class.is_entrypoint(result.settings.entrypoint):
        advice = ""  # A project does not have the class of a notebook.
    where = f"the run has no copy of it, and it is not in {result.project}; name its folder with --project"
    try:
        try:
            learner_class = load_class(result.settings.entrypoint, where)
        except EntrypointError as error:
            raise PredictionError(str(error)) from error
        if has_language_model(trained.parameters):
            reads.expected.add(Path(trained.parameters["base"]).resolve())  # The predictor verifies its checksum.
        with explained("create_predictor()"):
            predictor = learner_class.create_predictor(trained)
    except PredictionError as error:
        if isinstance(error.__cause__, FileNotFoundError):
            advice = "\nThe run has not kept this file. Name a project that has it, with --project"
        raise PredictionError(f"{error}{advice if is_kept else ''}") from error.__cause__
    if not isinstance(predictor, Predictor):
        raise PredictionError(f"create_predictor() returned {type(predictor).__name__}, and must return a Predictor")
    return learner_class, predictor


def _options_in_code(learner_class: type[Learner], parameters: Mapping[str, str], notify: Notify) -> dict[str, Any]:
    options, reads_file = options_in_code(learner_class, parameters)
    if not reads_file:
        notify(
            f"warning: {learner_class.__name__} does not simply pass a file to context.table; whatever it does to the "
            "rows before that call must already be done in this table"
        )
    return options


def _why_no_scores(preparation: Preparation, classes: Sequence[str]) -> str:
    if preparation.table.event is not None:
        return "its target is a survival time; validate it with a federation of evaluators"
    return "" if classes == preparation.classes else "its classes are not the declared values of its target"


def chosen_trees(result: StoredResult, name: str | None) -> tuple[str, TreesResult]:
    """Return the name and the result of an analysis of boosted trees. Raises PredictionError.

    `name` may be left out if only one analysis has trees.
    """
    forests = {key: each for key, each in result.analyses.items() if isinstance(each, TreesResult) and each.model}
    if not forests:
        raise PredictionError(f"{result.name} has neither a trained model nor boosted trees")
    if name is None and len(forests) == 1:
        (name,) = forests
    if name is None or name not in forests:
        raise PredictionError(f"choose the boosted trees with --analysis; {result.name} has {listed(forests)}")
    return name, forests[name]


def _trees(result: StoredResult, parameters: Mapping[str, str], analysis: str | None, notify: Notify) -> TableModel:
    name, forest = chosen_trees(result, analysis)
    model = forest.model or {}

    settings = result.settings
    table = read_table(settings.table) if settings.table else None
    # Each feature is a numeric column, or the indicator of one value of a category.
    sources: dict[str, tuple[str, int | None]] = {}
    for column in table.columns if table else ():
        if column.values is None:
            sources[column.name] = (column.name, None)
        for index, value in enumerate(column.values or ()):
            sources[f"{column.name}={value}"] = (column.name, index)
    if table is None or not sources.keys() >= set(forest.features):
        raise PredictionError(f"spec.table in {result.project} does not declare the columns of the trees '{name}'")
    features = [sources[feature] for feature in forest.features]

    def prepare(rows: TableRows, part: NDArray[np.intp]) -> NDArray[np.float32]:
        columns = []
        for column, index in features:
            values = rows.columns[column][part]
            columns.append(values if index is None else np.where(is_missing(values), np.nan, values == index))
        return np.column_stack(columns).astype(np.float32)

    def predict(inputs: NDArray[np.float32]) -> NDArray[np.float64]:
        values = trees.predict(model, inputs)
        return np.column_stack([1 - values, values]) if classes else values

    classes = [forest.event_reference or "0", forest.event_value or "1"] if trees.is_logistic(model) else []
    recipe = recipe_of(table)
    where = " and ".join(f"({text})" for text in (recipe.where, settings.cohorts.get(name)) if text)
    cohort = Recipe(table=recipe.table, derived=recipe.derived, where=where or None)
    inputs = list(dict.fromkeys(column for column, _ in features))
    reader = _table_reader(cohort, inputs, forest.outcome, _reading_options(settings, parameters, notify), notify, {})
    statistics = result.provenance.statistics
    reader = replace(reader, moments=moments_of(None, statistics), complete=complete_columns(statistics))
    positions: dict[str, list[int]] = {}
    for position, (name, _) in enumerate(features):
        positions.setdefault(name, []).append(position)
    return TableModel(classes, reader, prepare, predict, forest.metrics, positions)


def _table_reader(
    recipe: Recipe,
    inputs: list[str],
    target: str | None,
    reading: Mapping[str, str],
    notify: Notify,
    options: Mapping[str, Any],
) -> TableReader:
    if problem := lacking("tables", *TABLES):
        raise PredictionError(f"reading a table {problem}")
    from metisfl_driver.prediction.tables import TableReader

    return TableReader(recipe, inputs, target, reading, notify, options)


def _spellings_of_sites(settings: CodeCopy) -> dict[str, str]:
    """Return the sites' own mappings of no and yes, joined for each column. Unlike other codes, they fit any file."""
    respellings = {respelling(pair, declared) for pair, declared in permutations(YES_NO_PAIRS, 2)}
    joined = {}
    for name in settings.own_reading_options:
        mappings = {group[name] for group in settings.parameters.values() if name in group}
        if mappings <= respellings:
            joined[name] = "|".join(sorted(mappings))
    return joined


def _reading_options(settings: CodeCopy, given: Mapping[str, str], notify: Notify) -> dict[str, str]:
    """Return the run's reading options with the `given` ones applied, and name them. An empty value drops one."""

    def is_replaced(name: str) -> bool:
        # `metisfl new` names a format for each date, which would win over the format that is given for the whole file.
        return name in given or (name.startswith(f"{PREFIX}dates.") and f"{PREFIX}dates" in given)

    of_run = settings.reading_options | _spellings_of_sites(settings)
    kept = {name: value for name, value in of_run.items() if not is_replaced(name)}
    merged = {**kept, **given}
    options = {name: value for name, value in merged.items() if name.startswith(PREFIX) and value}
    if options:
        notify(f"reading options: {shlex.join(f'{name}={value}' for name, value in options.items())}")
    # A site converts its numbers to the declared unit, in which new rows are expected.
    conversions = (f"{PREFIX}factor.", f"{PREFIX}offset.")
    not_applied = (name for name in settings.own_reading_options if name not in of_run)
    if own := [name for name in not_applied if not (is_replaced(name) or name.startswith(conversions))]:
        notify(f"note: the sites differ in {listed(own)}; if this file needs such an option, add -p NAME=VALUE")
    return options


@contextmanager
def explained(what: str) -> Iterator[None]:
    """Turn the errors of the learner's code into PredictionError. `what` names that code."""
    try:
        yield
    except (DataError, NotImplementedError) as error:
        raise PredictionError(str(error)) from error
    except Exception as error:
        raise PredictionError(f"{what} raised {explain(error)}") from error


def checked_outputs(
    outputs: Any, classes: Sequence[str], prefix: str, names: Sequence[Any]
) -> NDArray[np.floating[Any]]:
    """Return a predictor's outputs as an array. Raises PredictionError unless they are predictions for `names`."""
    with explained("converting the predictor's outputs"):
        values = np.asarray(outputs)
        values = values if values.dtype == np.float32 else values.astype(np.float64)
    if not classes and values.shape == (len(names), 1):
        values = values[:, 0]
    if values.shape != ((len(names), len(classes)) if classes else (len(names),)):
        expected = f"{len(classes)} probabilities" if classes else "one number, unless Predictor.classes is set"
        raise PredictionError(
            f"the predictor returned the shape {values.shape} for {plural(len(names), 'example')}; for each, it must "
            f"return {expected}"
        )
    if not (is_finite := np.isfinite(values).reshape(len(names), -1).all(axis=1)).all():
        raise PredictionError(f"the prediction for {prefix}{names[int(is_finite.argmin())]} is not a finite number")
    if classes and (values.min() < 0 or np.abs(values.sum(axis=1) - 1).max() > _SUM_TOLERANCE):
        raise PredictionError("the predictor must return probabilities whose sum is 1; apply softmax to logits")
    return values
