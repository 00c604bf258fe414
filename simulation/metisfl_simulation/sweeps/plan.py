"""Turns a grid of methods, settings and seeds into validated runs."""

import hashlib
import math
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Any

from metisfl.spec import SpecError
from metisfl.spec.flat import shown_value
from metisfl.spec.reading.documents import read_documents
from metisfl.spec.reading.typed import typed_at
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_driver.local.python_api import as_changes
from metisfl_simulation.baselines import baseline_methods
from metisfl_simulation.errors import InputError
from metisfl_simulation.launch import scenario_of
from metisfl_simulation.population.file import Population
from metisfl_simulation.support import refusals

MAX_RUNS = 1000
_SEED = "{seed}"

Overrides = Mapping[str, object]


@dataclass(frozen=True)
class Run:
    """One run of a sweep. Runs with the same `labels` differ only in their seeds."""

    labels: Mapping[str, str]
    """The name of the method, and the varied values by their paths."""

    seed: int
    definition: Definition

    @property
    def name(self) -> str:
        """The path of the run's folder in that of the sweep."""
        method, *settings = self.labels.items()
        text = ",".join([method[1], *sorted(f"{path}={value}" for path, value in settings)])
        safe = re.sub(r"^\W|[^\w.,=+-]", "_", text, flags=re.ASCII)[:150]
        if safe != text.replace(" ", "_") or "_" in text:  # Two names could have become one.
            safe += f"-{hashlib.sha256(ascii(text).encode()).hexdigest()[:6]}"
        return f"{safe}/seed-{self.seed}"

    @property
    def obstacle(self) -> str:
        """Why the run cannot be simulated; empty if it can."""
        return next(iter(refusals(self.definition.federation.spec)), "").partition(": ")[0]


def read_methods(file: Path) -> dict[str, Overrides]:
    """Read a YAML file that maps each method's name to its overrides. Raises InputError."""
    try:
        documents = read_documents(file)
    except (SpecError, OSError) as error:
        raise InputError(f"{file}: {getattr(error, 'strerror', None) or error}") from error
    methods = documents[0] if len(documents) == 1 and isinstance(documents[0], dict) else {}
    if not methods or not all(isinstance(fields, dict | None) for fields in methods.values()):
        raise InputError(f"{file}: expected a line for each method, such as FedProx: {{training.proximalMu: 0.1}}")
    return {str(name): dict(_by_path(fields or {})) for name, fields in methods.items()}


def _by_path(fields: Mapping[Any, Any], prefix: str = "") -> Iterator[tuple[str, object]]:
    """Yield the single values of nested fields, so that `training: {epochs: 2}` keeps the rest of `training`."""
    for key, value in fields.items():
        if value == {"seed": None}:  # This is how YAML reads the placeholder without quotes.
            yield f"{prefix}{key}", _SEED
        elif isinstance(value, dict) and value:
            yield from _by_path(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", typed_at(fields, [key]) or value


def plan_runs(
    define: Callable[[Overrides], Definition],
    methods: Mapping[str, Overrides],
    vary: Mapping[str, Sequence[object]],
    seeds: int | Sequence[int],
    baselines: Sequence[str],
    population: Path | Population | None,
) -> list[Run]:
    """Return all runs, in the order of the table's rows. `define` applies overrides to the user's Federation.

    Raises InputError, and DefinitionError if the Federation itself is invalid.
    """
    if isinstance(seeds, int):
        first = define({}).federation.spec.training.seed
        seeds = range(1, 1 + seeds) if first is None else range(first, first + seeds)
    if twice := [path for path in vary if f"spec.{path}" in vary]:
        raise InputError(f"{twice[0]} is varied twice; give all of its values in one list")
    vary = {path.removeprefix("spec."): values for path, values in vary.items()}
    if any(isinstance(values, str) or not len(values) for values in (seeds, *vary.values())):
        raise InputError("seeds, and each field that is varied, need a list of at least one value")
    if any("training.seed" in fields for fields in (vary, *methods.values())):
        raise InputError("the sweep sets training.seed itself; choose the number of seeds with --seeds")
    if (count := max(1, len(methods)) * math.prod(map(len, vary.values())) * len(seeds)) > MAX_RUNS:
        raise InputError(f"the sweep has {count:,} runs, and at most {MAX_RUNS:,} are possible; divide it")
    if baselines and population is not None:
        raise InputError("baselines need all clients in all rounds, so they cannot be combined with a population")

    points = [dict(zip(vary, values, strict=True)) for values in product(*vary.values())]
    variants = [(name, fields, point) for name, fields in (methods or {"federated": {}}).items() for point in points]
    for kind, point in product(baselines, points):
        named = baseline_methods(kind, define(point).federation.spec)
        if taken := named.keys() & methods.keys():
            raise InputError(f"the method {taken.pop()!r} has the name of a baseline; rename it")
        variants += [(name, fields, point) for name, fields in named.items()]

    value_labels = {path: _labels_of(path, values) for path, values in vary.items()}
    runs: dict[str, Run] = {}
    for (name, fields, point), seed in product(variants, seeds):
        # A method that sets a varied field itself runs only once for all of its values.
        applied = {path: value for path, value in point.items() if not _is_replaced(path, fields)}
        labels = {"method": name} | {path: value_labels[path][text] for path, text in _as_texts(applied).items()}
        try:
            run = Run(labels, seed, define({**applied, **fields, "training.seed": seed}))
            _check(run, population)
        except (DefinitionError, InputError) as error:
            raise InputError(f"{', '.join(labels.values())}: {error}") from error
        runs[run.name] = run
    return list(runs.values())


def with_seed(overrides: Overrides) -> dict[str, str]:
    """Return the overrides as texts, in which the value of `training.seed` replaces the placeholder."""
    texts = _as_texts(overrides)
    return {path: text.replace(_SEED, texts.get("training.seed", "1")) for path, text in texts.items()}


def _as_texts(overrides: Overrides) -> dict[str, str]:
    return dict(change.partition("=")[::2] for change in as_changes(overrides))


def _labels_of(path: str, values: Sequence[object]) -> dict[str, str]:
    """Return a different label for each value of a varied field, by the value's text.

    Labels name folders and rows, so they show no secrets. Values that then look alike get their position in the list.
    """
    texts = [_as_texts({path: value})[path] for value in values]
    shown = {text: text if text.lower() in ("true", "false") else shown_value(path, text) for text in texts}
    counts = Counter(shown.values())
    return {
        text: label if counts[label] == 1 else f"{label} (value {texts.index(text) + 1})"
        for text, label in shown.items()
    }


def _is_replaced(path: str, fields: Overrides) -> bool:
    return any(f"{path}.".startswith(f"{other.removeprefix('spec.')}.") for other in fields)


def _check(run: Run, population: Path | Population | None) -> None:
    """Raise InputError unless the run can be simulated, or else run on this machine."""
    spec = run.definition.federation.spec
    if not spec.kind.facts.has_rounds:
        raise InputError("a sweep compares trainings, and this federation has no rounds; use `metisfl run`")
    if not run.obstacle or population is not None:
        scenario_of(run.definition, population, training=True)
    elif any(group.external for group in spec.learner_groups):
        raise InputError(f"{run.obstacle}, and a sweep does not wait for external sites; use `metisfl run`")
