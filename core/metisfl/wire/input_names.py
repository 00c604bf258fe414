"""The names behind the positions of a model's inputs and outputs: columns, classes and vocabularies.

Two models can have the same layout and still differ in what the third column or token 17 means. Their average is then
wrong, and no shape shows it. So learners declare these names, the controller compares them, and model files store them.

Only columns and classes are sent as text. Other lists are sent as digests: a vocabulary that a site has built from its
own records, which is the mistake to be detected, would disclose their words.

The federation's names are those of the learner that makes version 0, or of the file in `spec.initialModel`. If a kind
of names, such as `classes`, is missing there, the first training learner that declares it supplies it. A learner is
only checked for the kinds that both it and the federation have.
"""

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import asdict, dataclass, field

import numpy as np

from metisfl.proto.v1 import model_pb2
from metisfl.text import listed
from metisfl.wire.layout import LayoutError
from metisfl.wire.limits import MAX_NAME_LIST_BYTES, MAX_NAME_LISTS, MAX_TENSOR_NAME

COLUMNS = "columns"
CLASSES = "classes"

_SHOWN_NAMES = 5
_SHOWN_CHARACTERS = 60
_DIGEST_CHARACTERS = 64


@dataclass(frozen=True)
class NameList:
    """An ordered list of `count` names."""

    count: int
    digest: str
    sorted_digest: str
    """The digest of the sorted names. It is equal for lists that only differ in their order."""
    names: tuple[str, ...] = ()
    """The names themselves. Empty if the list is only known by its digests."""

    @classmethod
    def of(cls, values: Iterable[object], *, as_text: bool) -> NameList:
        """Describe a list of values. `as_text`: keep the names, unless they are longer than MAX_NAME_LIST_BYTES."""
        names = tuple(map(_as_name, values))
        kept = names if as_text and len(_encoded(names)) <= MAX_NAME_LIST_BYTES else ()
        return cls(len(names), _digest(names), _digest(sorted(names)), kept)

    def difference(self, other: NameList) -> str | None:
        """How `other` differs from this list; None if they are equal."""
        if other.digest == self.digest:
            return None
        if self.names and other.names and (difference := _difference_of_names(self.names, other.names)):
            return difference
        if other.count != self.count:
            return f"{other.count} entries instead of {self.count}"
        if self.count == 1:
            return "another value"
        if other.sorted_digest == self.sorted_digest:
            return f"the same {self.count} entries in another order"
        return f"some of the {self.count} entries differ"


@dataclass(frozen=True)
class InputNames:
    """Lists of names by their kind, such as "columns". Raises LayoutError beyond the limits of `wire.limits`."""

    lists: Mapping[str, NameList] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if len(self.lists) > MAX_NAME_LISTS:
            raise LayoutError(f"{len(self.lists)} lists of input names, at most {MAX_NAME_LISTS} are allowed")
        for kind, found in self.lists.items():
            if not 0 < len(kind) <= MAX_TENSOR_NAME:
                raise LayoutError(f"a kind of input names must have 1 to {MAX_TENSOR_NAME} characters: '{kind[:80]}'")
            has_digests = len(found.digest) == len(found.sorted_digest) == _DIGEST_CHARACTERS
            if not has_digests or (found.names and found != _declared(kind, found.names)):
                raise LayoutError(f"the input names of kind '{kind}' do not match their digests")

    def __bool__(self) -> bool:
        return bool(self.lists)

    @classmethod
    def of(cls, declared: Mapping[str, Iterable[object] | NameList]) -> InputNames:
        """Build the lists from `Learner.input_names`, leaving out empty ones. Raises LayoutError."""
        if not isinstance(declared, Mapping):
            raise LayoutError('input_names must be a dictionary, such as {"columns": ["age", "weight"]}')
        lists = {str(kind): _declared(kind, values) for kind, values in declared.items()}
        return cls({kind: found for kind, found in lists.items() if found.count})

    def names(self, kind: str) -> tuple[str, ...]:
        """The names of this kind; empty if they are not known as text."""
        return self.lists[kind].names if kind in self.lists else ()

    def difference(self, other: InputNames) -> list[str]:
        """How `other` differs, with one line for each kind. Kinds that only one side declares are not compared."""
        lines = []
        for kind, own in self.lists.items():
            if kind in other.lists and (difference := own.difference(other.lists[kind])):
                lines.append(f"{kind}: {difference}")
        return lines

    def extended_by(self, other: InputNames) -> InputNames:
        """These lists, and those kinds of `other` that are missing here, up to MAX_NAME_LISTS."""
        new = [(kind, found) for kind, found in other.lists.items() if kind not in self.lists]
        if not new:
            return self
        combined = [*self.lists.items(), *new]
        return InputNames(dict(combined[:MAX_NAME_LISTS]))

    def to_proto(self) -> list[model_pb2.NameList]:
        return [model_pb2.NameList(kind=kind, **asdict(found)) for kind, found in self.lists.items()]

    @classmethod
    def from_proto(cls, messages: Iterable[model_pb2.NameList]) -> InputNames:
        """Read the lists from messages. Raises LayoutError if a message is invalid."""
        lists = {
            message.kind: NameList(message.count, message.digest, message.sorted_digest, tuple(message.names))
            for message in messages
        }
        return cls(lists)

    def to_json(self) -> str:
        return json.dumps({kind: vars(found) for kind, found in self.lists.items()}, separators=(",", ":"))

    @classmethod
    def from_json(cls, text: str) -> InputNames:
        """Read the lists that `to_json` has written. Raises LayoutError if the text is invalid."""
        try:
            lists = {
                kind: NameList(entry["count"], entry["digest"], entry["sorted_digest"], tuple(entry["names"]))
                for kind, entry in json.loads(text).items()
            }
            return cls(lists)
        except (ValueError, TypeError, KeyError, AttributeError) as error:
            raise LayoutError(f"the stored input names cannot be read: {type(error).__name__}: {error}") from error


NO_NAMES = InputNames()
"""The input names of learners and model files that declare none."""


def _difference_of_names(expected: Sequence[str], found: Sequence[str]) -> str | None:
    """Which names are missing or unknown, or else the first one that is out of order; None if neither applies."""
    expected_set = set(expected)
    found_set = set(found)
    parts = []
    if missing := [name for name in expected if name not in found_set]:
        parts.append(f"missing {_shown(missing)}")
    if unknown := [name for name in found if name not in expected_set]:
        parts.append(f"unknown {_shown(unknown)}")
    if parts:
        return " and ".join(parts)
    for index, (expected_name, name) in enumerate(zip(expected, found, strict=False)):
        if name != expected_name:
            return f"another order, with {_shown([name])} at index {index} instead of {_shown([expected_name])}"
    return None


def _declared(kind: str, values: Iterable[object] | NameList) -> NameList:
    if isinstance(values, NameList):
        return values
    if isinstance(values, str | bytes | Set | Mapping) or not isinstance(values, Iterable):
        raise LayoutError(f"input_names['{kind}'] is a {type(values).__name__}; it must be a list in the model's order")
    return NameList.of(values, as_text=kind in (COLUMNS, CLASSES))


def _as_name(value: object) -> str:
    """Convert a value to a name. 1, 1.0 and True get the same name, because the type of a column depends on how a site
    has read its file."""
    if isinstance(value, np.generic):
        value = value.item()
    if isinstance(value, bool) or (isinstance(value, float) and value.is_integer()):
        return str(int(value))
    raw = value if isinstance(value, bytes) else str(value).encode(errors="backslashreplace")
    return raw.decode(errors="backslashreplace")


def _encoded(names: Sequence[str]) -> bytes:
    return json.dumps(names).encode()


def _digest(names: Sequence[str]) -> str:
    return hashlib.sha256(_encoded(names)).hexdigest()


def _shown(names: Sequence[str]) -> str:
    """List names in quotes, so that stray spaces and byte order marks are visible."""
    return listed((repr(name[:_SHOWN_CHARACTERS]) for name in names), _SHOWN_NAMES)
