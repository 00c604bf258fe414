"""Recomputes every committed version in float64, from the history's own list of tasks and the learners' journals.

Reads the state directory with sqlite3 and `stored_models`. The formulas are in `support.formulas`. Each version is
computed from the file of the one before, so the two may differ only by the float32 rounding of one step. An
aggregator's update must be a version of its group, which is recomputed in the same way.
"""

import hashlib
import sqlite3
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import combinations_with_replacement
from pathlib import Path

import numpy as np

from tests.faults.learner import Entry, checksum
from tests.faults.scenario import AGGREGATOR, Scenario
from tests.faults.stored_models import load_version
from tests.faults.training import initial, work
from tests.support import formulas

ROUNDINGS = 4
"""Of float32, in units of the last place of the largest weight: model and update, mean, and the committed file. The
least that an update changes is a thousand times as much."""

PACKING_ERROR = 0.01
"""Five learners round by less than 2⁻¹⁰ of the previous mean each, which is below 2."""

NOISE_ERROR = 0.024
"""Seven deviations of the shared noise in a version of three learners, for a noise multiplier of 1."""


class OracleError(AssertionError):
    """What was committed is not what the learners trained."""


@dataclass(frozen=True)
class Part:
    """A task whose result is in a version, as its learner wrote it down."""

    learner: str
    base: int
    """The version of the root that it was trained from, also within a group."""
    seed: int
    examples: int
    batches: int
    task: str


@dataclass(frozen=True)
class Record:
    """What is left of a run."""

    scenario: Scenario
    state: Path
    """The controller's state directory."""
    journals: Sequence[Sequence[Entry]]
    """Of each learner."""
    deaths: Sequence[Sequence[int]]
    """For each time that the controller died: how many entries each journal had."""
    shown: dict[int, str]
    """SHA-256 of the versions that the controller has shown as committed."""
    group: Record | None = None
    key_file: Path | None = None


@dataclass(frozen=True)
class _History:
    """Models and their parts by version, and versions by task."""

    models: dict[int, np.ndarray]
    parts: dict[int, list[Part]]
    counted: dict[str, int]


def recompute(record: Record) -> int:
    """The number of versions that were recomputed. Raises OracleError."""
    scenario, history, group = record.scenario, _read(record), record.group and _read(record.group)
    if len(history.models) != scenario.versions + 1:
        raise OracleError(f"the versions are {list(history.models)}, expected 0 to {scenario.versions}")
    _counted_once(scenario, history.parts)
    _selection_is_kept(scenario, history.parts)
    _accepted_is_kept(record, history.counted)
    if not np.array_equal(history.models[0], initial(scenario.size)):
        raise OracleError("version 0 is not the learners' initial model")
    codec, aggregation = scenario.spec["transport"]["codec"], formulas.Aggregation(scenario.spec)
    models = {version: model.astype(np.float64) for version, model in history.models.items()}

    if scenario.spec["protocol"].get("synchronous", {}).get("overlap"):
        _overlap_is_right(record, history.models)
    elif codec == "Int4":
        _all_hold_the_same(record, history.models)

    scales = formulas.recorded_scales(record.state / "history.sqlite")

    def update(part: Part, version: int) -> formulas.Update:
        base = models[part.base]
        if group and part.learner == AGGREGATOR:
            received = base if codec == "Int4" else formulas.encoded(history.models[part.base], codec)
            change = formulas.encoded(_model_of_group(group, part, received) - received, codec)
        elif scenario.shared_noise:  # Learners then report all their examples.
            change = work(part.learner, part.base, part.seed, base.size).change.astype(np.float64)
            change *= len(history.parts[version]) / scenario.learners  # The step is planned for all learners.
        else:
            change = _change(part, base.size)
        staleness = version - 1 - part.base
        return formulas.Update(
            part.learner, base, change, part.examples, part.batches, staleness, scales.get(part.task)
        )

    for version in range(1, scenario.versions + 1):
        parts = history.parts[version]
        expected = aggregation.next_model(models[version - 1], [update(part, version) for part in parts])
        more = NOISE_ERROR * scenario.shared_noise or PACKING_ERROR * scenario.packs
        _same(version, history.models[version], expected, parts, more)
    return scenario.versions


def _read(record: Record) -> _History:
    trained = _trained(record.journals)
    with closing(sqlite3.connect(record.state / "history.sqlite")) as history:
        rows = history.execute("SELECT version, file, sha256 FROM versions ORDER BY version").fetchall()
        tasks = history.execute("SELECT version, id FROM tasks ORDER BY id").fetchall()
    if [row[0] for row in rows] != list(range(len(rows))):
        raise OracleError(f"versions have gaps: {[row[0] for row in rows]}")
    if lost := [version for version, sha256 in record.shown.items() if rows[version][2] != sha256]:
        raise OracleError(f"versions {lost} were committed, and are others now")
    models = {}
    for version, file, sha256 in rows:
        path = record.state / "models" / file
        if hashlib.sha256(path.read_bytes()).hexdigest() != sha256:
            raise OracleError(f"{file} is not the file that was committed")
        models[version] = load_version(path, version, record.key_file)["w"]
    parts: dict[int, list[Part]] = {version: [] for version in models}
    for version, task in tasks:
        if task not in trained:
            raise OracleError(f"task {task} is in version {version}, and no learner has trained it")
        parts[version].append(trained[task])
    return _History(models, parts, {task: version for version, task in tasks})


def _trained(journals: Iterable[Sequence[Entry]]) -> dict[str, Part]:
    """By the id of the task."""
    entries = [entry for journal in journals for entry in journal]
    asked = {entry.task: entry for entry in entries if entry.event == "asked"}
    return {
        entry.task: Part(entry.learner, task.round - 1, task.seed, entry.examples, entry.batches, entry.task)
        for entry in entries
        if entry.event == "trained" and (task := asked.get(entry.task))
    }


def _all_hold_the_same(record: Record, models: dict[int, np.ndarray]) -> None:
    """With Int4, each training begins with the held model of its version, bit for bit.

    A restarted controller holds its newest version as it is. Without rounds, a version may have left the controller's
    memory before a learner gets it, and is then sent as it is, too.
    """
    began = [entry for journal in record.journals for entry in journal if entry.event == "began"]
    possible: dict[int, set[int]] = {version: set() for version in models}
    for start in models if record.deaths else [0]:
        for version, held in formulas.held_models(models, np.float32, [start]).items():
            possible[version].add(checksum(held))
    if record.scenario.protocol.startswith("Asynchronous"):
        for version, model in models.items():
            possible[version].add(checksum(model))
    if wrong := [entry for entry in began if entry.checksum not in possible[entry.base]]:
        raise OracleError(f"trainings began with another model than the held one: {wrong}")
    if not began:
        raise OracleError("no learner has noted the model that it began with")


def _counted_once(scenario: Scenario, parts: dict[int, list[Part]]) -> None:
    everything = Counter((part.learner, part.base, part.seed) for of_version in parts.values() for part in of_version)
    if twice := [work for work, times in everything.items() if times > 1]:
        raise OracleError(f"counted twice (learner, base version, seed): {twice}")
    for version, of_version in parts.items():
        learners = [part.learner for part in of_version]
        if version and not learners:
            raise OracleError(f"version {version} is made of nothing")
        if not scenario.protocol.startswith("Asynchronous") and len(set(learners)) < len(learners):
            raise OracleError(f"version {version} has two updates of one learner: {learners}")


def _selection_is_kept(scenario: Scenario, parts: dict[int, list[Part]]) -> None:
    """With replacements for lost learners, a round still has no more updates of its own than it selected."""
    if scenario.selected is None:
        return
    for version, of_version in parts.items():
        learners = [part.learner for part in of_version if part.base == version - 1]
        if len(learners) > scenario.selected:
            raise OracleError(f"version {version} has updates of {learners}, but {scenario.selected} are selected")


def _accepted_is_kept(record: Record, counted: dict[str, int]) -> None:
    """An update that was accepted is in a version, unless it became too old, or was still waiting when all ended.

    When the controller dies, the learner has it. So it is lost only if both die before the commit, or if the learner is
    not back before the round has closed without it. `counted`: versions by task.
    """
    asynchronous = record.scenario.spec["protocol"].get("asynchronous")
    for number, journal in enumerate(record.journals):
        for at, entry in enumerate(journal):
            if not entry.accepted or "/train/" not in entry.task or entry.task in counted:
                continue
            controller_died = sum(entries[number] > at for entries in record.deaths)
            learner_died = any(each.process != entry.process for each in journal[at:])
            # Earlier updates are accepted once more when they are sent to a restarted controller.
            newer = counted.keys() - {each.task for each in journal[:at] if each.accepted}
            later = [each for each in journal[at + 1 :] if each.accepted and each.task in newer]
            if asynchronous:
                oldest = entry.base + asynchronous.get("maxStaleness", record.scenario.versions)
                excused = not later or max(counted[each.task] for each in later) > oldest
                # A learner sends its updates to a restarted controller in any order, so the last acceptance decides.
                excused |= any(each.accepted and each.task == entry.task for each in journal[at + 1 :])
                # If the others arrive first and the connection then breaks, this one can become too old on its way.
                if controller_died and record.scenario.versions > oldest and _warned_of_refusal(record, entry.learner):
                    kept = {each.task for each in journal[: record.deaths[-1][number]] if each.event == "trained"}
                    excused |= all(each.task in kept for each in later)
            elif "privacy" in record.scenario.spec:
                # A sum that could not be opened is worthless, and the learner's next task has the update.
                # That task's sum can be opened before the learner hears that its upload was accepted.
                excused = any(each.task in newer and each.base == entry.base for each in journal[at + 1 :])
            else:
                excused = controller_died and all(each.base != entry.base for each in later)
                # The first restart may select others, which discards the update, and the second this learner again.
                selection = record.scenario.spec.get("selection", {}).get("type")
                excused |= controller_died > 1 and selection == "PowerOfChoice"
            if not excused and not (controller_died and learner_died):
                raise OracleError(f"{entry} was accepted, and is in no version; later ones of its learner are: {later}")


def _warned_of_refusal(record: Record, learner: str) -> bool:
    with closing(sqlite3.connect(record.state / "history.sqlite")) as history:
        return ("UpdateRefused", learner) in history.execute("SELECT reason, learner FROM warnings").fetchall()


def _overlap_is_right(record: Record, models: dict[int, np.ndarray]) -> None:
    """With Int4, a restarted controller holds its newest version as it is, which may be any."""
    codec, masked = record.scenario.spec["transport"]["codec"], "privacy" in record.scenario.spec
    possible = [{version: [formulas.encoded(model, codec)] for version, model in models.items()}]
    if codec == "Int4":
        restarts = combinations_with_replacement(models, len(record.deaths))
        possible = [_held_around_restarts(models, set(starts)) for starts in restarts]
    for journal in record.journals:
        for received in possible[1:]:
            with suppress(OracleError):
                _starts_are_right(journal, received, masked=masked)
                break
        else:
            _starts_are_right(journal, possible[0], masked=masked)


def _held_around_restarts(models: dict[int, np.ndarray], starts: set[int]) -> dict[int, list[np.ndarray]]:
    """What a learner may have received of each version with Int4.

    A version at which a controller has resumed has two forms, because the previous controller has served it rounded.
    """
    received = {version: [held] for version, held in formulas.held_models(models, np.float32, starts).items()}
    for version in starts:
        received[version].append(formulas.held_models(models, np.float32, starts - {version})[version])
    return received


def _starts_are_right(journal: Sequence[Entry], received: dict[int, list[np.ndarray]], *, masked: bool) -> None:
    """With overlap, a training that follows a result of the round before starts from that result, bit for bit. So
    does its repetition with masks. Every other training starts from its version."""
    finished = {(entry.process, entry.base) for entry in journal if entry.event == "trained"}
    before, results, early_starts = None, [], {}
    for at, entry in enumerate(journal):
        if entry.event != "began":
            continue
        delivered = {(each.process, each.base) for each in journal[:at] if each.event == "trained"}
        forms = [form.astype(np.float32) for form in received[entry.base]]
        key, is_version = (entry.process, entry.base), entry.checksum in map(checksum, forms)
        if before is not None and (before.process, before.base + 1) == key:
            # A task can be cancelled between the start of the next training and the journal's entry for its result.
            early, early_starts[key] = (before.process, before.base) in finished or not is_version, results
        else:
            early = masked and key in early_starts and (key in delivered or not is_version)
        allowed = {checksum(model): model for model in (early_starts[key] if early else forms)}
        if entry.checksum not in allowed:
            raise OracleError(f"{entry} did not start from {'the result before it' if early else 'its version'}")
        start = allowed[entry.checksum]
        trained = start + work(entry.learner, entry.base, entry.seed, start.size).change
        before = entry
        if early:
            early_starts[key] = [start]
            results = [(trained - start) + form for form in forms]
        else:
            results = [trained]


def _same(version: int, committed: np.ndarray, expected: np.ndarray, parts: Sequence[Part], more: float = 0) -> None:
    room = more + ROUNDINGS * np.spacing(np.abs(expected).max().astype(np.float32))
    wrong = np.abs(committed - expected) > room
    if wrong.any():
        at = int(np.argmax(np.abs(committed - expected)))
        raise OracleError(
            f"version {version} is wrong in {np.count_nonzero(wrong)} of {wrong.size} elements: element {at} is "
            f"{committed[at]!r}, expected {expected[at]!r}, from {parts}"
        )


def _change(part: Part, size: int) -> np.ndarray:
    done = work(part.learner, part.base, part.seed, size)
    if done.examples != part.examples:
        raise OracleError(f"{part} reports another weight than {done.examples}")
    return done.change.astype(np.float64)


def _model_of_group(group: _History, sent: Part, base: np.ndarray) -> np.ndarray:
    """The version that the group made for this task of its aggregator, after checking it."""
    for version, parts in reversed(group.parts.items()):
        examples = [part.examples for part in parts]
        if {(part.base, part.seed) for part in parts} == {(sent.base, sent.seed)} and sum(examples) == sent.examples:
            if len({part.learner for part in parts}) < len(parts):
                raise OracleError(f"version {version} of the group has two updates of one learner: {parts}")
            mean = np.average([_change(part, base.size) for part in parts], axis=0, weights=examples)
            _same(version, group.models[version], base + mean, parts)
            return group.models[version]
    raise OracleError(f"the aggregator sent {sent}, and its group has made no such version")
