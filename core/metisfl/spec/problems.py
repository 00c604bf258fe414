"""Error messages about invalid Federations, for the person who wrote them."""

import difflib
import re
from collections.abc import Iterable, Mapping, Sized
from decimal import Decimal
from typing import Any

from pydantic import ValidationError
from pydantic_core import ErrorDetails

from metisfl.host.urls import redacted
from metisfl.spec import fields, pods
from metisfl.spec.constraint import BrokenConstraintsError
from metisfl.spec.paths import keys_of, model_at
from metisfl.spec.reading.scalars import kubectl_value
from metisfl.spec.reading.typed import typed_at
from metisfl.user_code.entrypoints import suggest_entrypoint

_MAX_SHOWN = 80

# What each pattern requires, with an example.
_PATTERNS: dict[str, str] = {
    fields.DECIMAL_PATTERN: "a decimal number that is not negative, such as '0.05'",
    fields.SIGNED_DECIMAL_PATTERN: "a decimal number, such as '0.97' or '-1.5'",
    fields.POSITIVE_DECIMAL_PATTERN: "a decimal number above 0, such as '1.5'",
    fields.FRACTION_PATTERN: "a decimal number above 0 and at most 1, such as '0.01'",
    fields.BELOW_HALF_PATTERN: "a decimal number that is not negative and below 0.5, such as '0.2'",
    fields.BELOW_ONE_PATTERN: "a decimal number that is not negative and below 1, such as '0.9'",
    fields.NAME_PATTERN: "lower-case letters, digits and '-', with a letter or digit at both ends, such as 'silo-a'",
    fields.LABEL_VALUE_PATTERN: "empty, or letters, digits, '-', '_' and '.' with a letter or digit at both ends",
    fields.LABEL_KEY_PATTERN: "the key of a label, such as 'team' or 'example.org/team'",
    fields.QUANTITY_PATTERN: "a quantity of bytes, such as '512Mi' or '10Gi'",
    fields.MEMORY_PATTERN: "an amount of memory with its unit, such as '512Mi' or '4Gi'",
    fields.MODULE_PATTERN: "a module as in an import statement, such as 'torch' or 'sklearn.datasets'",
    fields.PROJECT_PATH_PATTERN: "a path in the project without hidden names, such as 'conf/net.yaml'",
    fields.ENTRYPOINT_PATTERN: "module:Class, such as 'my_learner:MyLearner'",
    fields.METRIC_PATTERN: "letters, digits and '_', not starting with a digit, such as 'accuracy'",
    pods.ENV_NAME_PATTERN: "letters, digits, '_', '.' and '-', not starting with a digit, such as 'HTTPS_PROXY'",
    fields.PARAMETER_KEY_PATTERN: "letters, digits, '_', '.' and '-', starting with a letter or '_', such as 'alpha'",
}

_WANTED_TYPES: dict[str, str] = {
    "string_type": "text",
    "int_type": "a whole number",
    "int_from_float": "a whole number",
    "bool_type": "true or false",
    "list_type": "a list",
    "dict_type": "a mapping",
    "model_type": "a mapping",
    "model_attributes_type": "a mapping",
}


class SpecError(ValueError):
    """The Federation is not valid. `problems` has one line for each problem."""

    def __init__(self, problems: Iterable[str]) -> None:
        self.problems = tuple(problems)
        super().__init__("\n".join(self.problems))


def problems_of(error: ValidationError, root: type[Any], document: object) -> list[str]:
    """One line `path: what is wrong; what is allowed` for each problem that pydantic found in an object of type `root`.

    `document`: the object that was validated. If it was read from a file, values are quoted as they were typed.
    """
    return [line for detail in error.errors(include_url=False) for line in _lines(detail, root, document)]


def path_text(location: Iterable[str | int]) -> str:
    """`spec.learnerGroups[0].name`, in the notation of kubectl."""
    text = ""
    for part in location:
        if isinstance(part, int):
            text += f"[{part}]"
        else:
            key = part if re.fullmatch(r"[\w$/-]+", part) else repr(part)
            text = f"{text}.{key}" if text else key
    return text or "(document)"


def shown(value: object) -> str:
    """Format a value for an error message: on one line, shortened if necessary, and without the secrets in URLs."""
    if isinstance(value, Mapping):
        return "a mapping"
    if isinstance(value, (list, tuple)):
        return "a list"
    if value is None:
        return "an empty value"
    text = str(value).lower() if isinstance(value, bool) else repr(value)
    return _truncated(redacted(text))


def _truncated(text: str) -> str:
    return text if len(text) <= _MAX_SHOWN else f"{text[:_MAX_SHOWN]}…"


def closest(word: str, candidates: Iterable[str]) -> str | None:
    """Return the candidate that is most similar to `word`, ignoring case and underscores, or None if none is close."""
    by_normalised_name = {candidate.lower().replace("_", ""): candidate for candidate in candidates}
    matches = difflib.get_close_matches(word.lower().replace("_", ""), by_normalised_name, n=1, cutoff=0.7)
    return by_normalised_name[matches[0]] if matches else None


def _lines(detail: ErrorDetails, root: type[Any], document: object) -> list[str]:
    """Translate one of pydantic's errors into lines that name the field, say what is wrong, and say what is allowed."""
    kind = detail["type"]
    context = detail.get("ctx", {})
    value = detail["input"]
    location = tuple(part for part in detail["loc"] if part != "[key]")
    path = path_text(location)
    if kind == "value_error":
        cause = context.get("error")
        if isinstance(cause, BrokenConstraintsError):
            return list(cause.problems)
        return [f"{path}: {cause or detail['msg']}"]
    if kind == "json_invalid":
        return [f"{path}: cannot be read: {context.get('error', detail['msg'])}"]
    if kind == "extra_forbidden":
        return [f"{path}: unknown field; {_unknown_field_advice(location, root)}"]
    if kind == "missing":
        return [f"{path}: required, but missing{_misspelling_advice(str(location[-1]), value)}"]
    if kind in ("enum", "literal_error"):
        return [f"{path}: {shown(value)} is not supported; allowed: {context['expected']}"]
    if kind == "string_pattern_mismatch":
        return [f"{path}: {shown(value)} is not allowed; it must be {_wanted_text(context['pattern'], value)}"]
    if kind in _WANTED_TYPES:
        return [f"{path}: {_wrong_type(kind, value, typed_at(document, location))}"]
    return [f"{path}: {_out_of_bounds(kind, context, value) or _generic_problem(detail)}"]


def _wanted_text(pattern: str, value: str) -> str:
    """Describe what a pattern requires, or quote the entrypoint that the user probably meant."""
    if pattern == fields.ENTRYPOINT_PATTERN and (meant := suggest_entrypoint(value)):
        return repr(meant)
    return _PATTERNS.get(pattern, f"text that matches {pattern}")


def _unknown_field_advice(location: tuple[int | str, ...], root: type[Any]) -> str:
    """Return advice on an unknown field: where it would be valid, and a similar field or else all allowed ones."""
    model = model_at(root, location[:-1])
    known = keys_of(model) if model else []
    meant = closest(str(location[-1]), known)
    advice = f"did you mean '{meant}'?" if meant else f"allowed here: {', '.join(known)}"
    if parents := _other_parents(location, root, known):
        return f"check its indentation, because it is a field of {' and of '.join(parents)}; {advice}"
    return advice


def _other_parents(location: tuple[int | str, ...], root: type[Any], siblings: Iterable[str]) -> list[str]:
    """Return the paths of the objects that would accept an unknown field if it were indented more or less."""
    *parent, key = location
    less_indented = [parent[:length] for length in range(len(parent))]
    # The field could belong to a sibling, or to an entry of a sibling that is a list.
    more_indented = [[*parent, sibling, *index] for sibling in siblings for index in ((), (0,))]
    parents = []
    for path in (*less_indented, *more_indented):
        model = model_at(root, path)
        if model and key in keys_of(model):
            parents.append(path_text(path) if path else "the top level")
    return parents


def _misspelling_advice(wanted: str, found: object) -> str:
    """Return advice if the mapping `found` has a key that resembles the missing key `wanted`, and otherwise ""."""
    if not isinstance(found, Mapping):
        return ""
    meant = closest(wanted, (str(key) for key in found))
    return f"; did you misspell it as '{meant}'?" if meant else ""


def _wrong_type(kind: str, value: object, typed: str | None) -> str:
    """Describe a value of the wrong type. `typed`: the value as it is in the file, if it has no quotes there."""
    wanted = _WANTED_TYPES[kind]
    if isinstance(value, (Mapping, list)) or (value is None and not typed):
        problem = f"{shown(value)} where {wanted} is needed"
    else:
        written = shown(value) if typed is None or isinstance(value, str) else _truncated(typed)
        problem = f"{written} is {_type_name(value)} where {wanted} is needed"

    # Add advice if another way to write the value would give the right type.
    if kind == "string_type" and typed is not None:
        return f'{problem}; write it in quotes: "{_truncated(typed)}"'
    if kind == "string_type" and isinstance(value, (bool, int, float)):
        return f'{problem}; write it in quotes: "{_as_text(value)}"'
    if kind == "int_type" and isinstance(value, str) and type(number := kubectl_value(value)) is int:
        how = "without quotes" if typed is None else "in digits"
        return f"{problem}; write it {how}: {number}"
    return problem


def _type_name(value: object) -> str:
    if isinstance(value, bool):
        return "a boolean"
    if value is None:
        return "an empty value"
    return "a number" if isinstance(value, (int, float)) else "text"


def _as_text(value: bool | int | float) -> str:
    """Write a boolean or a number as it would be written in YAML, without an exponent."""
    if isinstance(value, bool):
        return str(value).lower()
    return format(Decimal(repr(value)), "f")


def _out_of_bounds(kind: str, context: Mapping[str, Any], value: object) -> str | None:
    """Describe a value that is too small, too large, too short or too long. Returns None for other kinds of error."""
    match kind:
        case "greater_than_equal":
            return f"{shown(value)} is not allowed; it must be at least {context['ge']}"
        case "less_than_equal":
            return f"{shown(value)} is not allowed; it must be at most {context['le']}"
        case "string_too_long":
            return f"{shown(value)} is too long; at most {context['max_length']} characters are allowed"
        case "string_too_short":
            return f"{shown(value)} is too short; at least {context['min_length']} characters are needed"
        case "too_long":
            return f"has {_length(value)} entries; at most {context['max_length']} are allowed"
        case "too_short":
            return f"has {_length(value)} entries; at least {context['min_length']} are needed"
    return None


def _length(value: object) -> int:
    """The number of entries. pydantic counts those of a list, but not those of a mapping."""
    return len(value) if isinstance(value, Sized) else 0


def _generic_problem(detail: ErrorDetails) -> str:
    """Reword pydantic's own message, for an error that has no specific one here."""
    message = detail["msg"].removeprefix("Input should be ").removeprefix("Value should ")
    return f"{shown(detail['input'])} is not allowed; it must be {message}"
