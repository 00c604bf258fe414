"""The commands that make and use a model key."""

import json
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml
from click.testing import Result
from safetensors.numpy import save

from metisfl import RunError, read_model
from metisfl.api.documents import MAX_ACTIVITIES, BestVersion
from metisfl.api.rounds import PAGE
from metisfl.encryption.ckks.models import encrypt_model
from metisfl.encryption.keys import ModelKey
from metisfl.schemes import Scheme
from metisfl.wire.ckks import CHECKSUM_BYTES
from metisfl.wire.encrypted import TENSOR, EncryptedModel
from metisfl.wire.layout import Layout
from metisfl_driver.cluster.access import connect
from metisfl_driver.submission.handle import SubmittedFederation
from tests.support.local_samples import federation_document, rounds
from tests.support.scripted_api_server import ApiServer, federation, status
from tests.unit.cli.model_files import OBJECT, PROXY

KEY = ModelKey(bytes(range(32)))
WEIGHTS = {"w": np.array([0.5, -2], np.float32)}
CKKS = {"privacy": {"secureAggregation": {"type": "Ckks"}}}

Command = Callable[..., Result]


@pytest.fixture(autouse=True)
def _in_a_folder_with_keys(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    KEY.write(Path("right.key"))
    ModelKey.new().write(Path("wrong.key"))


def encrypted() -> bytes:
    layout = Layout.of(WEIGHTS)
    content = encrypt_model(KEY, layout.pack(WEIGHTS), layout, weight=3, version=1, task_id="")[:-CHECKSUM_BYTES]
    return save({TENSOR: content}, EncryptedModel(Scheme.CKKS, KEY.fingerprint, layout).metadata)


def write_federation(**spec: Any) -> None:
    spec = {"learner": {"entrypoint": "a:A"}, "learnerGroups": [{"name": "a", "replicas": 3}], **spec}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "digits"}}
    Path("federation.yaml").write_text(yaml.safe_dump(head | {"spec": spec}))


def test_a_new_key_is_not_printed_and_never_replaced(metisfl: Command) -> None:
    made, key = metisfl("key", "new"), ModelKey.read(Path("model.key"))
    assert key.fingerprint in made.output
    assert key.text.split()[-1] not in made.output
    assert "model.key exists" in metisfl("key", "new").output
    assert metisfl("key", "fingerprint", "model.key").output == f"{key.fingerprint}\n"


def test_a_model_is_decrypted_only_with_its_key(metisfl: Command) -> None:
    Path("m.safetensors").write_bytes(encrypted())
    refused = metisfl("model", "decrypt", "m.safetensors", "--key", "wrong.key")
    assert (refused.exit_code, Path("m.decrypted.safetensors").exists()) == (1, False)
    assert f"needs the model key {KEY.fingerprint}" in refused.output
    assert metisfl("model", "decrypt", "m.safetensors", "--key", "right.key").exit_code == 0
    np.testing.assert_equal(dict(read_model("m.decrypted.safetensors")), WEIGHTS)
    assert "not encrypted" in metisfl("model", "decrypt", "m.decrypted.safetensors", "--key", "right.key").output
    assert metisfl("model", "decrypt", "m.safetensors", "--key", "right.key", "-o", "right.key").exit_code == 2


def test_a_download_is_decrypted_or_says_that_it_is_not(metisfl: Command, server: ApiServer, tmp_path: Path) -> None:
    server.answers = {
        OBJECT.format("lab"): federation(),
        PROXY.format("lab", "result"): (200, {}, encrypted()),
        PROXY.format("lab", "0"): (200, {}, save(WEIGHTS)),
    }
    assert "metisfl model decrypt model.safetensors --key FILE" in metisfl("model", "get", "digits").stderr
    for version in ([], ["--version", "0"]):
        assert metisfl("model", "get", "digits", "--key", "right.key", *version).stderr == ""
        np.testing.assert_equal(dict(read_model("model.safetensors")), WEIGHTS)
    before = {file: file.read_bytes() for file in tmp_path.iterdir()}
    assert "needs the model key" in metisfl("model", "get", "digits", "--key", "wrong.key").stderr
    assert {file: file.read_bytes() for file in tmp_path.iterdir()} == before


@pytest.mark.parametrize(
    ("version", "content", "code", "message"),
    [
        ("0", lambda: save(WEIGHTS), 0, "this is version 0, the initial model, which is not encrypted"),
        ("7", lambda: save(WEIGHTS), 1, "cannot decrypt version 7: it is not encrypted"),
        ("7", encrypted, 1, "cannot decrypt version 7: it contains updates of another round"),
    ],
)
def test_a_download_with_a_key_is_the_version_that_the_controller_says(
    metisfl: Command, server: ApiServer, version: str, content: Callable[[], bytes], code: int, message: str
) -> None:
    response = (200, {"X-Metisfl-Version": version}, content())
    server.answers = {OBJECT.format("lab"): federation(), PROXY.format("lab", "result"): response}
    result = metisfl("model", "get", "digits", "--key", "right.key")
    assert (result.exit_code, Path("model.safetensors").exists()) == (code, code == 0)
    assert message in result.stderr


def test_a_download_does_not_replace_the_key(metisfl: Command, server: ApiServer) -> None:
    server.answers = {OBJECT.format("lab"): federation(), PROXY.format("lab", "result"): (200, {}, encrypted())}
    assert (
        "right.key is the model key"
        in metisfl("model", "get", "digits", "--key", "right.key", "-o", "right.key").stderr
    )
    assert ModelKey.read(Path("right.key")) == KEY


def test_a_run_is_not_resumed_with_another_key(metisfl: Command) -> None:
    write_federation(**CKKS)
    Path("out/models").mkdir(parents=True)
    Path("out/models/v000000.safetensors").write_bytes(save(WEIGHTS))
    Path("out/models/v000001.safetensors").write_bytes(encrypted())
    refused = metisfl("run", "federation.yaml", "--output", "out", "--resume", "--key", "wrong.key")
    assert refused.exit_code == 2
    assert f"needs the model key {KEY.fingerprint}" in refused.stderr


def test_a_project_is_not_submitted_without_its_secret(metisfl: Command, server: ApiServer) -> None:
    write_federation(**CKKS)
    secret = "/api/v1/namespaces/lab/secrets/digits-model-key"
    refused = metisfl("submit")
    assert (refused.exit_code, server.patched) == (1, [])
    assert "kubectl create secret generic digits-model-key -n lab --from-file=key=model.key" in refused.stderr
    server.answers[secret] = status(403, "forbidden")
    metisfl("submit")
    assert server.patched


@pytest.mark.usefixtures("metisfl")
def test_waiting_for_a_submitted_federation_decrypts_its_models_with_the_key(server: ApiServer) -> None:
    write_federation(**CKKS)
    complete = {"conditions": [{"type": "Complete", "status": "True", "reason": "MaxRoundsReached", "message": ""}]}
    found = yaml.safe_load(Path("federation.yaml").read_text()) | {"status": complete}
    found["metadata"]["namespace"] = "lab"
    document = federation_document(rounds(1))
    document = document.model_copy(update={"best": BestVersion(version=1, metric="loss", source="Learners", value=1)})
    lists = [
        "models",
        f"rounds?after=0&limit={PAGE}",
        f"activities?limit={MAX_ACTIVITIES}",
        "evaluations?since=1&limit=1",
    ]
    answers = dict.fromkeys(lists, b"[]") | {"models/1?model=global": encrypted()}
    answers["federation"] = document.model_dump_json(by_alias=True).encode()
    api = PROXY.format("lab", "").removesuffix("models/")
    server.answers = {api + path: (200, {}, body) for path, body in answers.items()}
    server.answers[api + "archive"] = (409, {}, b"{}")
    server.answers[OBJECT.format("lab")] = (200, {}, json.dumps(found).encode())
    wait = partial(SubmittedFederation(connect(None, None), "digits", "uid").wait, output="out", progress=False)

    for key, message in [("absent.key", "cannot read the model key"), ("wrong.key", "it needs the model key")]:
        with pytest.raises(RunError, match=message):
            wait(key=key)
    assert not list(Path("out").iterdir())
    with pytest.warns(UserWarning, match=r"is encrypted; to read it, call wait\(key="):
        wait()
    result = wait(key="right.key")
    assert result.best is not None
    np.testing.assert_equal([dict(result.model), dict(result.best.model)], [WEIGHTS] * 2)


@pytest.mark.parametrize(
    ("spec", "options", "message"),
    [
        ({}, ["--key", "right.key"], "the federation does not encrypt its models"),
        (CKKS, ["--key", "federation.yaml"], "it contains no model key"),
        (CKKS, ["--from", "digits.tar"], "name their model key with --key"),
    ],
)
def test_a_run_does_not_start_without_a_fitting_key(
    metisfl: Command, spec: dict[str, Any], options: list[str], message: str
) -> None:
    write_federation(**spec)
    refused = metisfl("run", "federation.yaml", "--output", "out", *options)
    assert refused.exit_code == 2
    assert message in refused.stderr
    assert not list(Path().glob("out*"))
