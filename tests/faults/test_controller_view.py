"""Secure aggregation: reads all that the controller receives and stores, and tries what a curious one could."""

from collections import defaultdict
from dataclasses import dataclass, field, replace
from itertools import combinations
from pathlib import Path

import numpy as np
from safetensors.numpy import load_file

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.masks import apply_masks
from metisfl.secure_aggregation.quantisation import Quantisation
from metisfl.secure_aggregation.roster import Announcement, Roster
from metisfl.secure_aggregation.unmasking import Unmasking
from tests.faults.learner import FaultLearner, Journal
from tests.faults.recorder import Recorder
from tests.faults.run import play
from tests.faults.scenario import Kind, Moment, masked
from tests.faults.training import work

SIZE = 50_000
ROUNDS = 2


@dataclass
class Session:
    """One exchange of keys as the controller sees it; learners by their positions."""

    roster: Roster | None = None
    contributors: frozenset[int] = frozenset()
    positions: dict[str, int] = field(default_factory=dict)
    uploads: dict[int, np.ndarray] = field(default_factory=dict)
    opened: dict[int, dict[int, bytes]] = field(default_factory=dict)


def sessions_of(recorder: Recorder) -> list[Session]:
    by_version: dict[str, Session] = defaultdict(Session)

    def session(task_id: str) -> Session:
        return by_version[task_id.split("/")[3]]

    for task in recorder.tasks:
        if task.masking.HasField("roster"):
            told, one = task.masking.roster, session(task.task_id)
            members = tuple(Announcement(each.encryption_key, each.mask_key, each.seed_digest) for each in told.members)
            one.roster = Roster(told.session, members, told.min_contributors)
            one.positions[task.task_id] = told.position
        if task.masking.HasField("contributors"):
            session(task.task_id).contributors = frozenset(task.masking.contributors.positions)
    for reply in (pb.LearnerMessage.FromString(message).masking for message in recorder.messages("Tasks")):
        if reply.HasField("opened"):
            one = session(reply.task_id)
            one.opened[one.positions[reply.task_id]] = {each.position: each.content for each in reply.opened.shares}
    task_id = ""
    sent = map(pb.UploadRequest.FromString, recorder.messages("Upload"))
    for request in (each for first in sent for each in (first, *map(pb.UploadRequest.FromString, first.attached))):
        if request.HasField("header"):
            task_id = request.header.task_id
        elif request.HasField("chunk") and "/train/" in task_id:
            one = session(task_id)
            vector = one.uploads.setdefault(one.positions[task_id], np.zeros(SIZE, np.uint32))
            start = request.chunk.offset // 4
            part = np.frombuffer(request.chunk.data, np.uint32)
            vector[start : start + len(part)] = part
    return list(by_version.values())


def updates_of(session: Session, folder: Path) -> tuple[dict[int, np.ndarray], list[np.ndarray]]:
    """What the learners have quantised, and their models and changes as floats, from their own journals."""
    quantised, floats = {}, []
    for task_id, position in session.positions.items():
        *_, base, learner, _ = task_id.split("/")
        entries = Journal(folder / f"{learner}.jsonl").read()
        (asked,) = (entry for entry in entries if entry.task == task_id and entry.event == "asked")
        done = work(learner, int(base), asked.seed, SIZE)
        begun = load_file(folder / "state" / "models" / f"v{int(base):06}.safetensors")["w"]
        change = (begun + done.change) - begun  # rounded as the learner's model is
        floats += [begun + done.change, change]
        quantised[position] = np.zeros(SIZE, np.uint32)
        weight = done.examples / FaultLearner.train_examples
        Quantisation(2.0, len(session.positions)).quantise(change, weight, quantised[position])
    return quantised, floats


def alike(one: np.ndarray, other: np.ndarray) -> float:
    """Correlation in standard deviations: below 6 by chance, but for one case in a billion."""
    return abs(np.corrcoef(one.view(np.int32), other.view(np.int32))[0, 1]) * np.sqrt(len(one))


async def test_no_single_update_follows_from_what_the_controller_has(tmp_path: Path) -> None:
    scenario = masked(Kind.CUT, Moment.ASKED)
    spec = scenario.spec | {"aggregation": {"rule": "FedAvg"}, "termination": {"maxRounds": ROUNDS}}
    recorder = Recorder()
    try:
        assert await play(replace(scenario, spec=spec, size=SIZE, faults=()), tmp_path, recorder.start) == ROUNDS
    finally:
        await recorder.close()
    sessions = [session for session in sessions_of(recorder) if session.contributors]
    assert len(sessions) == ROUNDS
    everything = b"".join(message for _, messages in recorder.received for message in messages)
    everything += b"".join(path.read_bytes() for path in (tmp_path / "state").rglob("*") if path.is_file())
    for session in sessions:
        updates, floats = updates_of(session, tmp_path)
        assert set(session.uploads) == session.contributors == set(updates)
        # The most that it can do to single uploads: take away the masks whose seeds it has been given.
        unmasking = Unmasking(session.roster, session.contributors, session.contributors)
        for position, answer in session.opened.items():
            unmasking.add(position, answer)
        for position, mask in zip(sorted(session.contributors), unmasking.masks(), strict=True):
            apply_masks(session.uploads[position], [mask])
        total = sum(session.uploads.values(), np.zeros(SIZE, np.uint32))
        assert np.array_equal(total, sum(updates.values(), np.zeros(SIZE, np.uint32))), "it learns the sum"
        for count in range(1, len(updates)):
            for some in combinations(updates, count):
                part = sum((session.uploads[position] for position in some), np.zeros(SIZE, np.uint32))
                assert all(alike(part, update) < 6 for update in updates.values()), f"{some} show something"
        for update in updates.values():
            assert alike(total, update) > 6, "the comparison finds an update in a sum that has no masks"
            assert update[:200].tobytes() not in everything
        assert not any(values[:200].tobytes() in everything for values in floats)
