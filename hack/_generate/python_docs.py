"""Write docs/reference/python-api.md from docstrings. The source is only parsed, so no framework is needed."""

from collections.abc import Iterator
from itertools import chain

import griffe

from . import ROOT

TARGET = ROOT / "docs" / "reference" / "python-api.md"
_HEAD = """\
# Python API

`hack/python-docs` generates this page from the docstrings. For an introduction, see [learners](../learners/writing.md)
and [Python and notebooks](../start/local.md#python-and-notebooks). Modules that are not listed here are internal, and
may change with any release.
"""
_JOBS = {
    "train on this machine": ("run", "RunResult", "RunError"),
    "use the result": (
        "predict",
        "evaluate",
        "load",
        "LoadedModel",
        "Predictions",
        "Scores",
        "PredictionError",
        "PredictionWarning",
    ),
    "open its files": ("find_model", "read_model", "open_model"),
    "simulate and compare": ("simulate", "SimulationResult", "sweep", "SweepResult"),
    "train in a cluster": ("submit", "SubmittedFederation"),
}
"""The names of the package `metisfl` by what they serve, in the order of the page."""
_ADAPTERS = ("torch", "lightning", "transformers", "keras", "jax", "sklearn", "numpy", "flower")
_FURTHER_JOBS = {
    "write a learner": ("metisfl_learner", "metisfl_learner.pooling"),
    "train with your framework": tuple(f"metisfl_learner.adapters.{name}" for name in _ADAPTERS),
    "federate a training script": ("metisfl_learner.script",),
    "read and divide a site's data": (
        "metisfl_learner.tables",
        "metisfl_learner.images",
        "metisfl_learner.image_sets",
        "metisfl_learner.partitioning",
    ),
    "write a rule or an analysis": ("metisfl.extensions",),
}
"""The same for the other modules."""
MODULES = ("metisfl", *chain(*_FURTHER_JOBS.values()))
_INTERNAL = {
    "LearnerContext": (
        "all_trainable",
        "earlier_layout",
        "frozen_scales",
        "plain_mean",
        "stop_unless_accepted",
        "warn_or_stop",
        "widens_16_bits",
        "wrapped_name",
    ),
    "LightningLearner": ("check_one_batch",),
    "PrivateTraining": ("clipped_once", "could_be_clipped", "knew_persons", "noise_words", "was_followed"),
    "Rows": ("empty", "incomplete", "incomplete_persons", "weights"),
    "TrainingResult": ("privacy_spent", "used_examples"),
    "TrainingTask": ("privacy_plan", "usage"),
}
"""The members that only the project's own adapters, aggregators, analyses and checks need. The page omits them."""
_WIDTH = 100


def python_docs() -> str:
    """The whole page."""
    folders = [ROOT / name for name in ("core", "analytics", "learner_image", "driver", "simulation")]
    loader = griffe.GriffeLoader(search_paths=folders, allow_inspection=False)
    for package in ("metisfl", "metisfl_reader", "metisfl_learner", "metisfl_driver", "metisfl_simulation"):
        loader.load(package)
    parts = [_HEAD, _overview()]
    described = set()
    for path in MODULES:
        module = loader.modules_collection[path]
        parts += [f"## `{path}`\n", *_text(module)]
        members = dict(_public(module))
        order = sorted(members, key=list(chain(*_JOBS.values())).index) if path == "metisfl" else members
        for name in order:
            member = members[name]
            if member.path not in described:
                described.add(member.path)
                parts.append(f"### `{name}`\n")
                if member.is_class:
                    parts += _class(member)
                else:
                    parts += _function(member)
    return "\n".join(parts)


def _overview() -> str:
    rows = ["| to | see |", "|---|---|"]
    for job, names in (_JOBS | _FURTHER_JOBS).items():
        links = (f"[`{name.rpartition('.')[2]}`](#{name.replace('.', '').lower()})" for name in names)
        rows.append(f"| {job} | {' · '.join(links)} |")
    return "\n".join([*rows, ""])


def _public(module: griffe.Module) -> Iterator[tuple[str, griffe.Object]]:
    """The classes and functions in `__all__` or, without it, those that the module defines."""
    own = [name for name, member in module.members.items() if not member.is_alias and not name.startswith("_")]
    for name in map(str, module.exports or own):
        member = module.members[name]
        target = member.final_target if member.is_alias else member
        if target.is_class or target.is_function:
            yield name, target


def _class(definition: griffe.Class) -> Iterator[str]:
    bases = f"({', '.join(map(str, definition.bases))})" if definition.bases else ""
    constructor = definition.members.get("__init__")
    lines = [f"class {definition.name}{bases}"]
    if constructor is not None and "dataclass" not in definition.labels:
        lines.append(_signature(constructor, definition.name))
    yield _code("\n".join(lines))
    yield from _text(definition)
    public = [each for name, each in definition.members.items() if not name.startswith("_") and not each.is_alias]
    members = [each for each in public if each.name not in _INTERNAL.get(definition.name, ())]
    attributes = [each for each in members if each.is_attribute and _is_listed(each, definition)]
    if attributes:
        rows = (
            f"| `{each.name}` | {_cell(each.annotation, code=True)} | {_cell(*_text(each))} |" for each in attributes
        )
        yield "\n".join(("| attribute | type | meaning |", "|---|---|---|", *rows, ""))
    for method in members:
        if method.is_function and method.docstring:
            yield from _function(method)


def _is_listed(attribute: griffe.Attribute, owner: griffe.Class) -> bool:
    """Whether to list an attribute. A dataclass's field is internal if it has no docstring and is not in the repr."""
    if attribute.docstring:
        return True
    return "dataclass" in owner.labels and "repr=False" not in str(attribute.value)


def _function(function: griffe.Function) -> Iterator[str]:
    yield _code(_signature(function, f"def {function.name}", function.returns))
    yield from _text(function)


def _signature(function: griffe.Function, name: str, returns: object = None) -> str:
    words: list[str] = []
    for parameter in function.parameters:
        kind = parameter.kind
        if kind is griffe.ParameterKind.keyword_only and not any(word.startswith("*") for word in words):
            words.append("*")
        stars = {griffe.ParameterKind.var_positional: "*", griffe.ParameterKind.var_keyword: "**"}.get(kind, "")
        annotation = f": {parameter.annotation}" if parameter.annotation else ""
        default = f" = {parameter.default}" if parameter.default is not None and not stars else ""
        if parameter.name not in ("self", "cls"):
            words.append(f"{stars}{parameter.name}{annotation}{default}")
    end = f") -> {returns}" if returns else ")"
    line = f"{name}({', '.join(words)}{end}"
    if len(line) <= _WIDTH:
        return line
    indented = [f"    {word}," for word in words]
    return "\n".join((f"{name}(", *indented, end))


def _code(text: str) -> str:
    return f"```py\n{text}\n```\n"


def _text(member: griffe.Object) -> list[str]:
    return [f"{member.docstring.value}\n"] if member.docstring else []


def _cell(value: object = None, *, code: bool = False) -> str:
    text = " ".join(str(value or "").split()).replace("|", "\\|")
    return f"`{text}`" if code and text else text


def main() -> None:
    TARGET.write_text(python_docs(), encoding="utf-8")
