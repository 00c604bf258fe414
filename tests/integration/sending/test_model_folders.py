"""Federations that begin with a folder as Hugging Face writes it, or with a model in 16 bits."""

import hashlib
import json
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import torch
from safetensors.torch import save_file

from metisfl.spec.initial_model import InitialModelSpec
from metisfl_controller.transfers.given_model import GivenModelError, open_given_model
from metisfl_learner import TrainingResult
from tests.integration.sending.sites import ONE_STILL_ROUND, Network, Site, Tied, TiedSite, assert_same, kind, run
from tests.support.kernels import compile_once

compile_once()

INDEX = "model.safetensors.index.json"


def still(base):
    return kind(base, train=lambda self, weights, task: TrainingResult(weights, examples=self.train_examples))


def save_shards(folder: Path, state: dict[str, torch.Tensor]) -> str:
    """Write two shards and their index, and return the SHA-256 of the shards."""
    folder.mkdir()
    weight_map = {name: f"model-0000{number % 2 + 1}-of-00002.safetensors" for number, name in enumerate(state)}
    for shard in set(weight_map.values()):
        save_file({name: state[name] for name in state if weight_map[name] == shard}, folder / shard, {"format": "pt"})
    (folder / INDEX).write_text(json.dumps({"metadata": {}, "weight_map": weight_map}))
    return hashlib.sha256(b"".join(file.read_bytes() for file in sorted(folder.glob("*.safetensors")))).hexdigest()


def arrays(state):
    return {name: (tensor.float() if tensor.is_floating_point() else tensor).numpy() for name, tensor in state.items()}


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
async def test_linked_shards_in_16_bits(tmp_path, monkeypatch, dtype):
    """Hugging Face's cache has links to files with other names. The learners have frozen tensors too."""
    monkeypatch.setattr("metisfl_controller.state.given_model.PIECE_BYTES", 104)
    state = Network(seed=7).to(dtype).state_dict()
    sha256 = save_shards(tmp_path / "snapshot", state)
    for number, file in enumerate(list((tmp_path / "snapshot").iterdir())):
        file.symlink_to(file.rename(tmp_path / f"blob{number}"))
    initial = {"from": "File", "file": str(tmp_path / "snapshot"), "sha256": sha256}
    published, _ = await run(tmp_path / "run", still(Site), initialModel=initial, **ONE_STILL_ROUND)
    assert_same(published, arrays(state), rtol=0)
    assert published["base.weight"].dtype == published["head.weight"].dtype == "float32"


async def test_one_file_with_a_prefix_and_a_tied_tensor(tmp_path):
    state = {name: tensor + 1 for name, tensor in Tied().state_dict().items()}
    saved = {f"transformer.{name}": tensor for name, tensor in state.items() if name != "output.weight"}
    save_file(saved, tmp_path / "model.safetensors")
    initial = {"from": "File", "file": str(tmp_path)}
    published, _ = await run(tmp_path / "run", still(TiedSite), initialModel=initial, **ONE_STILL_ROUND)
    assert_same(published, arrays(state), rtol=0)


async def test_the_address_of_an_index(tmp_path):
    state = Network(seed=7).state_dict()
    sha256 = save_shards(tmp_path / "base", state)
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        initial = {"from": "Url", "url": f"http://127.0.0.1:{server.server_port}/base/{INDEX}", "sha256": sha256}
        try:
            published, _ = await run(tmp_path / "run", still(Site), initialModel=initial, **ONE_STILL_ROUND)
        finally:
            server.shutdown()
    assert_same(published, arrays(state), rtol=0)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda folder: (folder / INDEX).unlink(), "has neither model.safetensors nor"),
        (lambda folder: (folder / INDEX).write_text("[]"), "no JSON object with a weight_map"),
        (lambda folder: (folder / INDEX).write_text('{"weight_map": {"a": "../a.safetensors"}}'), "in its own folder"),
        (lambda folder: max(folder.glob("*.safetensors")).unlink(), "00002.safetensors, which does not exist"),
        (lambda folder: max(folder.glob("*.safetensors")).write_text("other"), "the SHA-256 of its shards"),
    ],
)
async def test_a_damaged_folder_is_refused(tmp_path, change, message):
    sha256 = save_shards(tmp_path / "base", Network().state_dict())
    change(tmp_path / "base")
    spec = InitialModelSpec.model_validate({"from": "File", "file": str(tmp_path / "base"), "sha256": sha256})
    with pytest.raises(GivenModelError, match=message):
        await open_given_model(spec, None, tmp_path, None, warn=print)
