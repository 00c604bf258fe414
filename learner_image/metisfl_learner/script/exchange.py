"""The folder through which a learner and its script exchange requests, replies and models.

    context.json    what `script.context()` returns
    settings.json   see `LoopSettings`
    alive           touched while the learner runs
    N.request       JSON, from 1
    N.cancelled     the result of that request is not needed any more
    N.RANK.reply    JSON; number 0 describes the model. Every rank replies to every request.
    RANK.warnings   JSON: messages by reason
    RANK.parameters JSON: the names of the parameters that the script has asked for
    progress        JSON: how far rank 0 is with a request
    examples        see `LearnerExamples`
    *.state         see `StateFile`
    *.values        see `ValuesFile`
    *.safetensors   see `Tensors`

JSON files are renamed into place after the tensors that they refer to. The next request is only written when all ranks
have replied, so files of tensors can be overwritten, which is faster than creating them.
"""

import json
import os
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from enum import StrEnum
from pathlib import Path
from types import MappingProxyType
from typing import Any

import numpy as np
import xxhash

from metisfl.host.files import renaming
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.variables import LearnerVariable
from metisfl.wire.layout import TensorSpec, numpy_dtype
from metisfl.wire.own_state import decode_into, encode_state
from metisfl.wire.tensor_files import header, mapped, pieces, read_header, widest_first
from metisfl.wire.values import Values, decode_values, encode_values
from metisfl_learner.context.parameters import Parameters
from metisfl_learner.learner import Array, PartitionPlace, Weights

type Message = dict[str, Any]

PROTOCOL = 1
"""The version of the exchange. The script may run in another environment, with another release."""

ASKED_PARAMETERS: set[str] = set()
"""The names that this process has looked up in the parameters of any `script.context()`."""

OWN_STATE: dict[str, Any] = {}
"""The `state` of every `script.context()` in this process."""

GIVEN_VALUES: dict[str, Any] = {}
"""The values of the rule's instruction for the current request."""

RETURNED_VALUES: dict[str, Any] = {}
"""The values that the script has passed to `send_values` in the current round."""

_CONTEXT = "context.json"
_SETTINGS = "settings.json"


class Tensors(StrEnum):
    """The files of tensors in the folder. Rank 0 writes the first four, and the learner writes the global ones."""

    INITIAL = "initial"
    FROZEN = "frozen"
    TRAINED = "trained"
    PERSONAL = "personal"
    GLOBAL = "global"
    GLOBAL_FROZEN = "global-frozen"


class StateFile(StrEnum):
    """The files with `context.state`. A message refers to one by its digest, which is empty if the state is."""

    FOR_SCRIPT = "given.state"
    FROM_SCRIPT = "returned.state"


class ValuesFile(StrEnum):
    """The files with the values that the rule and the script exchange. A message says whether one belongs to it."""

    FOR_SCRIPT = "given.values"
    FROM_SCRIPT = "returned.values"


@dataclass(frozen=True)
class ScriptContext:
    """The name, settings and data partition of the learner that runs the script. Each attribute has the same meaning as
    in `LearnerContext`."""

    learner_id: str = ""
    federation: str = ""
    """The federation's name, or an empty string if the script runs outside of a federation."""
    parameters: Mapping[str, str] = field(default_factory=dict)
    partition: PartitionPlace = field(default_factory=lambda: PartitionPlace(0, 1))
    state_dir: Path | None = None
    evaluator: bool = False

    @property
    def state(self) -> dict[str, Any]:
        """As `LearnerContext.state`. Set the initial values before the rounds begin. All ranks must have the same
        state after a round; pass what differs between them in `keep`."""
        return OWN_STATE

    @property
    def values(self) -> Mapping[str, Any]:
        """As `LearnerContext.values`. They change with each task, so read them in the loop or in `evaluate`."""
        return MappingProxyType(GIVEN_VALUES)


@dataclass(frozen=True)
class LoopSettings:
    """The settings that the script's loop needs before it describes the model.

    The first fields are those of `LearnerContext`.
    """

    evaluator: bool = False
    all_trainable: bool = False
    earlier_layout: bool = False
    widens_16_bits: bool = False
    states: str = ""
    """The folder of the script's kept states; empty if it cannot keep any."""
    initial_state: str = ""
    """The name under which it saves its state before the first round."""
    current_state: str = ""
    """The name of the state that it continues with; empty if there is none yet."""


@dataclass(frozen=True)
class Exchange:
    """Reads and writes the files in the shared folder. Its methods raise OSError."""

    folder: Path

    @classmethod
    def of_script(cls) -> Exchange | None:
        """Return the exchange of this script, or None if this process was not started by a learner."""
        if not (folder := os.environ.get(LearnerVariable.EXCHANGE_DIR)):
            return None
        exchange = cls(Path(folder))
        exchange.exit_if_missing()
        return exchange

    def exit_if_missing(self) -> None:
        """End the script with SystemExit if the folder does not exist."""
        if not self.folder.is_dir():
            raise SystemExit(
                f"metisfl: {self.folder} does not exist: the learner has ended, or this machine does not share its "
                "state directory"
            )

    @property
    def alive(self) -> Path:
        return self.folder / "alive"

    @property
    def examples(self) -> Path:
        return self.folder / "examples"

    def write_context(self, context: ScriptContext) -> None:
        state_dir = context.state_dir and str(context.state_dir.absolute())
        self.write(_CONTEXT, asdict(context) | {"state_dir": state_dir})

    def read_context(self) -> ScriptContext:
        values = self.read(_CONTEXT)
        values["parameters"] = Parameters(values["parameters"], ASKED_PARAMETERS)
        values["state_dir"] = values["state_dir"] and Path(values["state_dir"])
        values["partition"] = PartitionPlace(**values["partition"])
        return ScriptContext(**values)

    def write_settings(self, settings: LoopSettings) -> None:
        self.write(_SETTINGS, asdict(settings))

    def read_settings(self) -> LoopSettings:
        """Read the settings. Unknown ones are ignored and missing ones get defaults, as releases may differ."""
        values = self.read(_SETTINGS)
        known_values = {
            setting.name: values[setting.name] for setting in fields(LoopSettings) if setting.name in values
        }
        return LoopSettings(**known_values)

    def names(self) -> list[str]:
        # NFS caches that a file does not exist, but checks a folder again when it is listed.
        return [path.name for path in self.folder.iterdir()]

    def write(self, name: str, message: Message) -> None:
        """Write a message as the JSON file `name`. The file appears atomically."""
        unfinished = self.folder / f"{name}.{os.getpid()}.tmp"
        with renaming(unfinished, self.folder / name):
            unfinished.write_text(json.dumps(message), encoding="utf-8")

    def read(self, name: str) -> Message:
        message: Message = json.loads((self.folder / name).read_bytes())
        return message

    def write_state(self, file: StateFile | None, state: Mapping[str, Any]) -> str:
        """Write a state that `check_state` accepts, unless `file` is None, and return its digest."""
        content = encode_state(state)
        if not content:
            return ""
        if file is not None:
            (self.folder / file).write_bytes(content)
        return xxhash.xxh3_64_hexdigest(content)

    def read_state(self, file: StateFile, digest: str, into: dict[str, Any]) -> None:
        """Replace the entries of a state by those for which `write_state` has returned this digest."""
        decode_into(into, (self.folder / file).read_bytes() if digest else b"")

    def write_values(self, file: ValuesFile, values: Values) -> bool:
        """Write values, and return whether there are any. Also raises ValueError if they cannot be sent."""
        if values:
            (self.folder / file).write_bytes(pb.Instruction(values=encode_values(values)).SerializeToString())
        return bool(values)

    def read_values(self, file: ValuesFile, message: Message) -> Values:
        """Return the values that belong to a request or a reply."""
        if not message.get("values"):
            return {}
        return decode_values(pb.Instruction.FromString((self.folder / file).read_bytes()).values)

    def write_tensors(self, kind: Tensors, weights: Weights) -> None:
        specs = widest_first(TensorSpec(name, array.dtype.name, array.shape) for name, array in weights.items())
        self.write_each(kind, specs, (weights[spec.name] for spec in specs))

    def write_each(self, kind: Tensors, specs: Sequence[TensorSpec], arrays: Iterable[Array]) -> None:
        """Write each array before asking for the next. `specs` must be in the order of `widest_first`."""
        self._file(kind).touch()
        with self._file(kind).open("r+b") as file:
            file.write(header(specs, {}))
            for array in arrays:
                file.writelines(piece.data for piece in pieces(np.asarray(array, order="C")))
                del array  # Free it before the next one is produced.

    def read_each(self, kind: Tensors) -> Weights:
        """Return the tensors like `read_tensors`, but so that each counts as this process's memory only while the
        process has a reference to it."""
        return _SeparateMaps(self._file(kind))

    def read_tensors(self, kind: Tensors) -> Weights:
        """Return read-only memory maps, which are valid until the file is written again."""
        with self._file(kind).open("rb") as file:
            return mapped(file)

    def _file(self, kind: Tensors) -> Path:
        return self.folder / f"{kind}.safetensors"


class _SeparateMaps(Mapping[str, Array]):
    """The tensors of a safetensors file. Each lookup creates a memory map of only that tensor."""

    def __init__(self, path: Path) -> None:
        self._path = path
        with path.open("rb") as file:
            self._locations = read_header(file).locations

    def __getitem__(self, name: str) -> Array:
        location = self._locations[name]
        dtype = numpy_dtype(location.tensor.dtype)
        if not location.nbytes:
            return np.zeros(location.tensor.shape, dtype)
        content = np.memmap(self._path, np.uint8, mode="r", offset=location.start, shape=location.nbytes)
        return np.asarray(content).view(dtype).reshape(location.tensor.shape)

    def __iter__(self) -> Iterator[str]:
        return iter(self._locations)

    def __len__(self) -> int:
        return len(self._locations)


IN_MEMORY = "memory"
"""The value of a request's `moments` if the optimisers continue with the moments that they have."""

REFUSAL = "refusal"
"""The file in which any rank says why it cannot continue."""

PROGRESS = "progress"
"""The file with the latest `Pass.message` of rank 0."""

CRASHED = "crashed"
"""The file that a rank creates if an exception ends it. A launcher may report that much later."""

DATA_ERROR = "data-error"
"""The file that a rank creates if it ends because it cannot open or use its data."""


def request_name(number: int) -> str:
    return f"{number}.request"


def cancelled_name(number: int) -> str:
    return f"{number}.cancelled"


def reply_name(number: int, rank: int) -> str:
    return f"{number}.{rank}.reply"


def warnings_name(rank: int) -> str:
    return f"{rank}.warnings"


def parameters_name(rank: int) -> str:
    return f"{rank}.parameters"


def polls() -> Iterator[float]:
    """Yield the seconds since the first item, endlessly. The pause between items grows from 1 ms to 50 ms."""
    started = time.monotonic()
    while True:
        waited = time.monotonic() - started
        yield waited
        pause_seconds = min(0.05, max(0.001, waited / 50))
        time.sleep(pause_seconds)
