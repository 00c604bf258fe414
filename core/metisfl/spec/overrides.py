"""`--set path=value`: changes a value of a Federation before it is validated."""

import re
from collections.abc import Sequence
from typing import Any

from metisfl.spec.paths import field_paths, keys_of, model_at, type_at
from metisfl.spec.problems import SpecError, closest
from metisfl.spec.reading.documents import parse_documents

_SUGGESTIONS = 3


def apply_override(spec: dict[str, Any], override: str, schema: Any) -> None:
    """Set one value in `spec`: `training.epochs=3`, `learnerGroups.silo-a.replicas=4`, `learnerGroups.0.replicas=4`.

    The path may begin with `spec.`. The value is read as YAML, unless `schema` has a string there, which needs no
    quotes. Raises SpecError if there is no such path. The value itself is checked when the object is validated.
    """
    path, separator, text = override.partition("=")
    keys = path.removeprefix("spec.").split(".")
    if not separator or not all(keys):
        raise SpecError([f"--set {override}: expected path=value, such as termination.maxRounds=3"])

    # Walk to the object that holds the value, and create missing objects on the way.
    target: Any = spec
    walked: list[str | int] = []
    while len(keys) > 1 and not _holds_texts(schema, walked):
        key = keys.pop(0)
        _require_field(schema, walked, key, override)
        step = _step(target, key, override)
        walked.append(step)
        if isinstance(target, dict) and target.get(step) is None:
            target[step] = {}
        target = target[step]

    last_key = ".".join(keys)
    _require_field(schema, walked, last_key, override)
    last_step = _step(target, last_key, override)
    target[last_step] = text if type_at(schema, [*walked, last_step]) is str else _parse_value(text, override)


def _holds_texts(schema: Any, path: Sequence[str | int]) -> bool:
    """Return whether `path` leads to a map of strings, such as parameters or labels, whose keys may contain dots."""
    return type_at(schema, [*path, "any.key"]) is str


def _require_field(schema: Any, parent: Sequence[str | int], key: str, override: str) -> None:
    """Raise SpecError, with suggestions, if the object at the path `parent` is a model without the field `key`."""
    model = model_at(schema, parent)
    if model is None or key in keys_of(model):
        return
    if sibling := closest(key, keys_of(model)):
        nearest = [".".join(map(str, [*parent, sibling]))]
    else:
        nearest = _similar_fields(schema, key)
    advice = f"did you mean {' or '.join(nearest)}?" if nearest else f"allowed here: {', '.join(keys_of(model))}"
    raise SpecError([f"--set {override}: unknown field '{key}'; {advice}"])


def _similar_fields(schema: Any, key: str) -> list[str]:
    """The paths of the outermost fields whose name resembles `key`, wherever they are."""
    paths = [path for path in field_paths(schema) if _resembles(key, path[-1])]
    # Shorter paths come first, and among those, exact matches.
    paths.sort(key=lambda path: (len(path), path[-1] != key))
    return [".".join(path) for path in paths[:_SUGGESTIONS]]


def _resembles(key: str, name: str) -> bool:
    """Whether a key may be meant as this name, also as its initials, such as lr for learningRate."""
    initials = name[0] + "".join(re.findall("[A-Z]", name)).lower()
    return key == initials or closest(key, [name]) is not None


def _step(target: Any, key: str, override: str) -> str | int:
    """Return the key or index in `target` that one part of an override's path means. Raises SpecError if there is none.

    An entry of a list is found by its name, or else by its index.
    """
    if isinstance(target, dict):
        return key
    if not isinstance(target, list):
        raise SpecError([f"--set {override}: nothing named '{key}' can be set inside a single value"])

    for index, entry in enumerate(target):
        if isinstance(entry, dict) and entry.get("name") == key:
            return index
    if key.isdecimal() and int(key) < len(target):
        return int(key)

    names = [str(entry["name"]) for entry in target if isinstance(entry, dict) and "name" in entry]
    advice = f"; there are: {', '.join(names)}" if names else ""
    raise SpecError([f"--set {override}: the list of {len(target)} has no entry '{key}'{advice}"])


def _parse_value(text: str, override: str) -> Any:
    """Parse the value of an override as YAML. An empty text stays an empty string. Raises SpecError."""
    try:
        documents = list(parse_documents(text))
    except SpecError as error:
        raise SpecError([f"--set {override}: {problem}" for problem in error.problems]) from error
    if len(documents) > 1:
        raise SpecError([f"--set {override}: the value must be a single one"])
    return documents[0] if documents else ""
