"""A learner merges only what the others have really sent for this round."""

import tracemalloc
from dataclasses import replace
from fractions import Fraction

import numpy as np
import pytest

from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey
from metisfl.encryption.swarm import Label, encrypt
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire.layout import Layout, numpy_dtype
from metisfl_learner.privacy.protection import model_digest
from metisfl_learner.privacy.swarm import Swarm, UpdateRefusedError
from metisfl_learner.terms import Terms
from metisfl_learner.updates.mean import RunningMean
from tests.support.waiting import until

KEY = ModelKey(bytes(range(32)))
ENCRYPTION = pb.Encryption(scheme="Swarm", key_fingerprint=KEY.fingerprint, weighting="TrainingExamples")
TERMS = Terms.of(
    pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, federation_uid="uid", earlier_uids=["old"], encryption=ENCRYPTION)
)
LAYOUT = Layout.of({"w": np.zeros(100_000, np.float32)})
BASE = LAYOUT.allocate()
LABEL = Label("uid", 5, "task-0", 2.0, model_digest(b"", BASE, LAYOUT))


def encrypted(label=LABEL, value=1.0, key=KEY):
    return encrypt(key, label, LAYOUT.pack({"w": np.full(100_000, value, np.float32)}), LAYOUT)


async def merge(content_of, ids=("task-0",)):
    async def update(task_id):
        return content_of(task_id)

    return await merge_downloads(update, ids)


async def merge_downloads(update, ids):
    async def base():
        return BASE

    task = pb.Task(model_version=4, updates=[pb.StoredUpdate(task_id=each, weight=2) for each in ids])
    return LAYOUT.views(await Swarm(KEY, TERMS).merge(task, LAYOUT, update, base))["w"]


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ({"label": replace(LABEL, version=4)}, "a replay from round 4"),
        ({"label": replace(LABEL, task_id="task-1")}, "another task"),
        ({"label": replace(LABEL, federation_uid="old")}, "another federation"),
        ({"label": replace(LABEL, base="other")}, "another model than version 4"),
        ({"label": replace(LABEL, weight=1.0)}, "gives it weight 2"),
        ({"label": Label("uid", 5)}, "it is a version"),
        ({"value": np.nan}, "tensor 'w' holds NaN"),
        ({"key": ModelKey(bytes(32))}, "another key"),
    ],
)
async def test_an_update_that_is_not_what_the_task_says_is_refused(content, reason):
    with pytest.raises(UpdateRefusedError, match=reason) as raised:
        await merge(lambda _: encrypted(**content))
    assert raised.value.task_id == "task-0"


@pytest.mark.parametrize("ids", [(), ("task-0", "task-0")])
async def test_no_update_counts_twice(ids):
    with pytest.raises(EncryptionError, match="none twice"):
        await merge(lambda _: encrypted(), ids)


async def test_memory_does_not_grow_with_the_number_of_updates():
    """No earlier update is alive when a download ends. A thread can hold one for a moment after its work is done, so
    each download waits for the memory to be freed."""
    at_first_download = None

    def allocated():
        return tracemalloc.get_traced_memory()[0]

    async def download(task_id):
        nonlocal at_first_download
        if at_first_download is None:
            at_first_download = allocated()
        await until(lambda: allocated() < at_first_download + LAYOUT.nbytes / 2)
        return encrypted(replace(LABEL, task_id=task_id), int(task_id))

    await merge(lambda _: encrypted())  # The first merge can import modules.
    tracemalloc.start()
    try:
        mean = await merge_downloads(download, [str(number) for number in range(50)])
    finally:
        tracemalloc.stop()
    assert (mean == 24.5).all()


@pytest.mark.parametrize(
    ("label", "reason"), [(Label("uid", 4), "as version 4"), (Label("other", 5), "federation"), (LABEL, "update")]
)
def test_only_the_requested_version_of_this_federation_is_used(label, reason):
    swarm = Swarm(KEY, TERMS)
    for uid in ("uid", "old"):
        assert LAYOUT.views(swarm.decrypt(encrypted(Label(uid, 5)), 5, LAYOUT))["w"][0] == 1
    with pytest.raises(EncryptionError, match=reason):
        swarm.decrypt(encrypted(label), 5, LAYOUT)


def mean_of(rows, weights, dtype):
    layout = Layout.of({"w": np.array(rows[0], numpy_dtype(dtype))})
    mean = RunningMean(layout)
    for row, weight in zip(rows, weights, strict=True):
        mean.add(layout.pack({"w": np.array(row, numpy_dtype(dtype))}), weight)
    return layout.views(mean.result())["w"]


@pytest.mark.parametrize(("dtype", "bits"), [("float32", 23), ("float16", 10), ("bfloat16", 7)])
def test_floats_are_rounded_once(dtype, bits):
    """The means are just above and just below the middle of two neighbours."""
    low, high = 1.0, 1 + 2.0**-bits
    rows = [[low, high, -low], [high, low, -high]]
    assert mean_of(rows, [2**22, 2**22 + 1], dtype).astype(float).tolist() == [high, low, -high]


@pytest.mark.parametrize("dtype", ["int8", "int16", "int32", "int64", "uint8"])
def test_integers_are_rounded_to_the_nearest_and_never_wrap(dtype):
    limits, weights = np.iinfo(dtype), [1, 2, 5]
    rows = np.random.default_rng(1).integers(0, 100, size=(3, 200))
    exact = [round(Fraction(int(total), 8)) for total in weights @ rows]
    found = mean_of([[*row, limits.min, limits.max] for row in rows.tolist()], weights, dtype)
    assert found.tolist() == [*exact, limits.min, limits.max]


def test_booleans_follow_the_majority():
    assert mean_of([[1, 1, 0], [1, 0, 1], [0, 0, 1]], [2, 1, 1], "bool").tolist() == [True, False, False]
