"""Codec Int4: the controller's held models together with the learners', through the messages of their downloads."""

import logging
from functools import partial

import ml_dtypes
import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.protocol import ProtocolSpec
from metisfl.wire.codecs import Codec
from metisfl.wire.compression import Zstd
from metisfl.wire.layout import Layout, aligned_zeros
from metisfl.wire.transport import Transport
from metisfl_controller.aggregation import mapped
from metisfl_controller.conductor.versions.held_models import HeldModels
from metisfl_controller.conductor.versions.served_versions import travelling_models
from metisfl_controller.transfers.downloads import GlobalModel
from metisfl_learner.connection.held_model import HeldModel, OtherHeldError, StepDownload
from metisfl_learner.connection.persistent_transfers import RefusedError
from metisfl_learner.connection.transfers import TransferError, receive_attached
from tests.support import formulas

pytestmark = pytest.mark.extended

LARGE = 2_000_001
"""With so many elements, three differences arrive sooner than the whole model."""


class Controller:
    """Versions of a random walk. `versions`: their trainable tensor, in float64."""

    def __init__(self, size=1001, dtype=np.float32, *, seed=0, allocate=aligned_zeros, packer=None, control=False):
        self.rng, self.dtype, self.versions, self.buffers = np.random.default_rng(seed), dtype, {}, {}
        self.weights = self.rng.standard_normal(size)
        self.layout = Layout.of(self.tensors(0), frozen=["mean"])
        self.sections = Transport(Codec.INT4, control=control).download_sections(self.layout)
        self.held = HeldModels(allocate, packer)

    def tensors(self, version):
        return {"steps": np.array([version]), "w": self.weights.astype(self.dtype), "mean": np.float32([version / 3])}

    async def commit(self, step=0.01, keep=1):
        version = len(self.versions)
        self.weights = self.weights + step * self.rng.standard_normal(self.weights.size)
        self.versions[version] = self.tensors(version)["w"].astype(np.float64)
        self.buffers[version] = contents = [self.layout.pack(self.tensors(version))]
        if self.sections.control is not None:
            contents.append(np.full(self.sections.control.nbytes, version, np.uint8))
        self.held.add(await self.held.following(version, self.sections, *contents))
        self.held.keep(set(range(version + 1 - keep, version + 1)))
        return version

    def expected(self, version, starts=()):
        return formulas.held_models(self.versions, self.dtype, starts)[version]

    async def messages(self, request):
        step = self.held.step(request.model_version, request.held)
        served = step or GlobalModel(request.model_version, self.sections, self.buffers[request.model_version])
        offsets = request.offsets if request.resumes == (step.step if step else pb.HeldStep()) else ()
        return [bytes(chunk.message) async for chunk in served.chunks(offsets)]


class Learner:
    def __init__(self, controller):
        self.controller, self.held, self.downloads = controller, HeldModel(), []

    async def receive(self, download):
        await receive_attached(await self.controller.messages(download.request("")), download)
        self.downloads.append(round(download.arriving.nbytes / self.controller.layout.nbytes, 2))

    async def fetch(self, version, receive=None):
        """The trainable tensor. `downloads` then has the sizes of the steps, as shares of the model."""
        self.downloads, sections = [], self.controller.sections
        self.received = await self.held.fetch(version, sections, receive or self.receive, logging.getLogger("held"))
        self.tensors = self.controller.layout.views(self.received.model)
        assert (self.tensors["steps"], self.tensors["mean"]) == (version, np.float32(version / 3))
        return self.tensors["w"].astype(np.float64)


@pytest.mark.parametrize("dtype", [np.float16, ml_dtypes.bfloat16, np.float32, np.float64])
@pytest.mark.parametrize("seed", range(4))
async def test_learners_that_come_and_go_hold_the_model_of_the_formula(dtype, seed):
    rng = np.random.default_rng(seed)
    controller = Controller((1, 64, 1001, 70_001)[seed], dtype, seed=seed, packer=Zstd(1) if seed % 2 else None)
    learners = [Learner(controller) for _ in range(3)]
    for _ in range(8):
        version = await controller.commit(step=10.0 ** rng.integers(-4, 1))
        learners[rng.integers(1, 3)] = Learner(controller) if rng.random() < 0.3 else learners[2]
        for learner in learners[: rng.integers(1, 4)]:
            np.testing.assert_array_equal(await learner.fetch(version), controller.expected(version))


async def test_rounding_is_carried_over_and_does_not_add_up():
    controller = Controller()
    learner = Learner(controller)
    for _ in range(50):
        version = await controller.commit(step=0.01)
        error = np.abs(await learner.fetch(version) - controller.versions[version]).max()
        assert error < 0.05 / 13
    for _ in range(8):
        version = await controller.commit(step=0)
    np.testing.assert_allclose(await learner.fetch(version), controller.versions[version], rtol=0, atol=1e-10)


async def test_a_learner_downloads_what_it_has_missed_or_the_whole_model():
    controller = Controller(LARGE)
    learner = Learner(controller)
    for rounds, downloads in [(1, [1]), (1, [0.14]), (0, [0]), (3, [0.14] * 3), (4, [1])]:
        for _ in range(rounds):
            version = await controller.commit()
        held = await learner.fetch(version)
        assert learner.downloads == downloads
    np.testing.assert_array_equal(held, controller.expected(version))


async def test_all_learners_get_the_same_messages():
    controller = Controller()
    await controller.commit()
    request = pb.DownloadRequest(model_version=1, held=controller.held.checksum_of(0))
    await controller.commit()
    assert (await controller.messages(request))[1] is (await controller.messages(request))[1]


async def test_an_earlier_version_is_held_while_it_is_in_memory_and_then_sent_as_it_is():
    controller = Controller()
    for _ in range(4):
        await controller.commit(keep=2)
    learner = Learner(controller)
    np.testing.assert_array_equal(await learner.fetch(2), controller.expected(2))
    np.testing.assert_array_equal(await learner.fetch(1), controller.versions[1])
    np.testing.assert_array_equal(await learner.fetch(3), controller.expected(3))
    assert learner.downloads[0] < 0.25


async def test_a_download_continues_unless_the_controller_has_restarted():
    controller = Controller(LARGE)
    learner, offsets = Learner(controller), []
    await learner.fetch(await controller.commit())

    async def breaks(download, restart):
        with pytest.raises(TransferError):
            await receive_attached((await controller.messages(download.request("")))[:2], download)
        if restart:
            controller.held = HeldModels(aligned_zeros, None)
            controller.held.add(await controller.held.following(2, controller.sections, *controller.buffers[2]))
        offsets.append(len(await controller.messages(download.request(""))) - 2)
        await learner.receive(download)

    held = await learner.fetch(await controller.commit(), partial(breaks, restart=False))
    np.testing.assert_array_equal(held, controller.expected(1))
    held = await learner.fetch(await controller.commit(), partial(breaks, restart=True))
    np.testing.assert_array_equal(held, controller.versions[2])
    assert offsets == [1, 8]


async def test_a_model_that_the_learners_code_has_changed_is_replaced(caplog):
    controller = Controller()
    learner = Learner(controller)
    await learner.fetch(await controller.commit())
    learner.tensors["w"][5] += 1
    np.testing.assert_array_equal(await learner.fetch(await controller.commit()), controller.expected(1))
    assert learner.downloads[1:] == [1]
    assert "must not write to the weights" in caplog.text


async def test_a_model_that_was_handed_out_never_changes():
    controller = Controller()
    learner = Learner(controller)
    first = await learner.fetch(await controller.commit())
    kept = learner.tensors["w"]
    await learner.fetch(await controller.commit())
    np.testing.assert_array_equal(kept, first)


async def test_downloads_that_do_not_fit_are_refused():
    controller = Controller()
    await controller.commit()
    request = pb.DownloadRequest(model_version=1, held=controller.held.checksum_of(0))
    await controller.commit()
    with pytest.raises(OtherHeldError):
        await receive_attached(await controller.messages(request), StepDownload(1, controller.sections, b""))
    controller.held.step(1, b"")._chunks[0]._content[70] += 1
    with pytest.raises(RefusedError, match="version 1 does not match its checksum"):
        await Learner(controller).fetch(1)


@pytest.mark.parametrize(("dtype", "large"), [(np.float32, 2e38), (np.float64, 1e300), (np.float16, 65504)])
async def test_a_difference_out_of_range_is_replaced_by_the_version(dtype, large):
    controller = Controller(2, dtype)
    learner = Learner(controller)
    # In float16, the second value would be rounded up beyond the range.
    for weights in ([-large, 0.8 * large], [large, large]):
        controller.weights = np.array(weights)
        version = await controller.commit(step=0)
        np.testing.assert_array_equal(await learner.fetch(version), controller.versions[version])


async def test_control_variates_come_with_every_download():
    controller = Controller(control=True)
    learner = Learner(controller)
    for commits in (1, 1, 0, 2):
        for _ in range(commits):
            version = await controller.commit()
        np.testing.assert_array_equal(await learner.fetch(version), controller.expected(version))
        assert set(learner.received.variate) == {version}


async def test_models_in_files_have_the_same_bits(tmp_path, monkeypatch):
    monkeypatch.setattr(mapped, "_TILE", 1 << 12)
    controller = Controller(50_001, allocate=partial(mapped.mapped_zeros, tmp_path))
    learner = Learner(controller)
    for _ in range(3):
        version = await controller.commit()
        np.testing.assert_array_equal(await learner.fetch(version), controller.expected(version))
    assert learner.downloads == [0.14]


async def test_the_memory_plan_covers_held_models_and_differences():
    controller = Controller(LARGE)
    for _ in range(6):
        await controller.commit()
    differences = sum(each.nbytes for each in controller.held._differences) / controller.layout.nbytes
    assert len(controller.held._wholes) == 1
    # The next held model, and the next difference as a section and as messages.
    assert 1 + differences + 1 + 2 * 0.15 <= travelling_models(Transport(Codec.INT4), ProtocolSpec())
