"""Federations that begin with a given model: a file, a download, or the model of an earlier federation."""

import hashlib
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
import pytest
import torch
from safetensors.torch import save_file

from metisfl.backoff import Backoff
from metisfl_learner import Learner, TrainingResult
from tests.integration.sending.saved_models import saved
from tests.integration.sending.sites import ONE_STILL_ROUND, Network, Site, Tied, TiedSite, client_of, kind, run
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once

compile_once()


def still(self: Learner, weights: Any, task: Any) -> TrainingResult:
    """Training that changes nothing, so that the published model is the initial one."""
    return TrainingResult(weights, examples=self.train_examples)


Still, StillTied = kind(Site, train=still), kind(TiedSite, train=still)


def assert_equal(got: Mapping[str, Any], expected: Mapping[str, Any]) -> None:
    for name, array in expected.items():
        np.testing.assert_array_equal(got[name], array, err_msg=name)


@contextmanager
def serving(content: bytes, breaks: int = 0) -> Iterator[str]:
    """An HTTP server on loopback that breaks off the first answers in their middle."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        ranges: ClassVar[list[str | None]] = []

        def do_GET(self) -> None:
            wanted = self.headers.get("Range")
            start = int(wanted.removeprefix("bytes=").removesuffix("-")) if wanted else 0
            self.ranges.append(wanted)
            self.send_response(206 if wanted else 200)
            self.send_header("Content-Length", str(len(content) - start))
            self.end_headers()
            if len(self.ranges) <= breaks:
                self.wfile.write(content[start : start + (len(content) - start) // 2])
                self.close_connection = True
            else:
                self.wfile.write(content[start:])

        def log_message(self, *_: Any) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_port}/model.safetensors"
        assert len(Handler.ranges) == breaks + 1
        assert all(Handler.ranges[1:]), "each further attempt goes on where the last one broke off"
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


async def outcome(folder: Path, learner_class: type[Learner], initial: Mapping[str, Any]) -> dict[str, Any]:
    """The status of a federation of one learner at its end."""
    async with controller(folder, federation(1, 1, initialModel=initial)) as addresses:
        await learn(addresses["grpc"], 0, learner_class, folder / "learners")
        async with client_of(addresses) as client:
            return dict((await client.get("/v1/federation")).json())


@pytest.mark.parametrize("send", ["all", "trainable"])
async def test_a_file(tmp_path: Path, send: str) -> None:
    """Its frozen tensors are other ones than the learners' own, who fetch them."""
    expected = saved(tmp_path / "given.safetensors", Network(seed=7))
    initial = {"from": "File", "file": str(tmp_path / "given.safetensors")}
    published, _ = await run(tmp_path / "run", kind(Still, send=send), initialModel=initial, **ONE_STILL_ROUND)
    assert_equal(published, expected)
    assert published.keys() == expected.keys()


async def test_a_file_in_which_tied_tensors_are_once(tmp_path: Path) -> None:
    """As Hugging Face saves them."""
    module = Tied()
    with torch.no_grad():
        module.embedding.weight += 1
    expected = saved(tmp_path / "given.safetensors", module, **{"output.weight": None})
    initial = {"from": "File", "file": str(tmp_path / "given.safetensors")}
    published, _ = await run(tmp_path / "run", StillTied, initialModel=initial, **ONE_STILL_ROUND)
    assert_equal(published, expected | {"output.weight": expected["embedding.weight"]})


async def test_surplus_tensors_are_skipped_with_a_warning(tmp_path: Path) -> None:
    """Files on Hugging Face often have buffers of older versions of Transformers."""
    surplus = {"position_ids": torch.arange(4), "scale": torch.zeros(2, dtype=torch.float8_e4m3fn)}
    state = Network(seed=7).state_dict()
    save_file(state | surplus, tmp_path / "given.safetensors")
    initial = {"from": "File", "file": str(tmp_path / "given.safetensors")}
    published, _ = await run(tmp_path / "run", Still, initialModel=initial, **ONE_STILL_ROUND)
    assert published.keys() == state.keys()
    assert_equal(published, {name: tensor.numpy() for name, tensor in state.items()})
    status = await outcome(tmp_path / "again", Site, initial)
    (message,) = [each["message"] for each in status["warnings"] if each["reason"] == "TensorsSkipped"]
    assert all(name in message for name in surplus)


async def test_a_download_that_breaks_off(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("metisfl_controller.transfers.resumed_download.BACKOFF", Backoff(0.01, 0.01))
    expected = saved(tmp_path / "given.safetensors", Network(seed=7))
    content = (tmp_path / "given.safetensors").read_bytes()
    sha256 = hashlib.sha256(content).hexdigest()
    with serving(content, breaks=2) as url:
        initial = {"from": "Url", "url": url, "sha256": sha256}
        published, _ = await run(tmp_path / "run", Still, initialModel=initial, **ONE_STILL_ROUND)
    assert_equal(published, expected)
    with serving(content) as url:
        status = await outcome(tmp_path / "damaged", Still, {"from": "Url", "url": url, "sha256": "0" * 64})
    assert (status["state"], status["reason"]) == ("Failed", "InitialModelFailed")
    assert f"its SHA-256 is {sha256}, and {'0' * 64} is expected" in status["message"]


async def test_an_earlier_federation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    earlier, _ = await run(tmp_path / "earlier", Site, rounds=2)
    async with controller(tmp_path / "earlier", federation(2, 2)) as addresses:
        monkeypatch.setenv("METISFL_EARLIER_CONTROLLER", f"http://{addresses['http']}")
        initial = {"from": "Federation", "federation": "earlier"}
        published, _ = await run(tmp_path / "later", Still, initialModel=initial, **ONE_STILL_ROUND)
    assert_equal(published, earlier)


async def test_an_earlier_federation_that_has_trained_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    class Stuck(Still):
        def train(self, weights, task):
            raise ValueError

    async with controller(tmp_path / "earlier", federation(1, 2)) as addresses:
        await learn(addresses["grpc"], 0, Stuck, tmp_path)
        monkeypatch.setenv("METISFL_EARLIER_CONTROLLER", f"http://{addresses['http']}")
        status = await outcome(tmp_path / "later", Still, {"from": "Federation", "federation": "earlier"})
    assert (status["reason"], "must have a trained model" in status["message"]) == ("InitialModelFailed", True)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        (
            {"head.bias": None, "head.wieght": torch.zeros(2), "middle.weight": torch.zeros(2, 2)},
            "the initial model does not fit the learners' model: tensor 'head.bias' is missing; tensor 'head.wieght' "
            "is not part of the learners' model; tensor 'middle.weight' is float32[2, 2], and the learners' is "
            "float32[4, 48]",
        ),
        (
            {"base.weight": torch.full((48, 64), torch.nan)},
            "the initial model does not fit the learners' model: tensor 'base.weight' has values that are nan or "
            "infinity",
        ),
        (None, "the initial model cannot be loaded: /nowhere.safetensors cannot be read: No such file or directory"),
    ],
)
async def test_what_does_not_fit_ends_the_federation_with_the_difference(
    tmp_path: Path, changes: dict[str, Any] | None, message: str
) -> None:
    file = Path("/nowhere.safetensors")
    if changes is not None:
        file = tmp_path / "given.safetensors"
        saved(file, Network(), **changes)
    status = await outcome(tmp_path / "run", Site, {"from": "File", "file": str(file)})
    assert (status["state"], status["reason"]) == ("Failed", "InitialModelFailed")
    assert status["message"] == message


async def test_a_file_that_is_something_else(tmp_path: Path) -> None:
    (tmp_path / "model.bin").write_bytes(b"PK\x03\x04 a zip file, as torch.save writes it")
    status = await outcome(tmp_path / "run", Site, {"from": "File", "file": str(tmp_path / "model.bin")})
    assert "this is no safetensors file" in status["message"]
