"""`metisfl export` and `metisfl restore` against an API server that answers as Kubernetes does."""

import hashlib
import io
import json
import re
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from click.testing import Result
from urllib3 import HTTPResponse

from metisfl.archive import unpack, write
from metisfl.federation.partitions import PartitionPlan
from metisfl.user_code.kept_code import CodeCopy, CodeFiles
from metisfl_driver.cluster.access import Cluster, ClusterError, Stream, connect
from metisfl_driver.cluster.controller import kept_code
from metisfl_driver.cluster.install import default_image
from metisfl_driver.cluster.put import putting, receiver
from metisfl_driver.cluster.put.job import job_name
from tests.support.archives import MANIFEST, MODELS, archive_with_rule_state, history, member
from tests.support.cluster_answers import answer
from tests.support.scripted_api_server import Answer, ApiServer, federation, status
from tests.unit.cli.archive_paths import CONTENT, OBJECT, PROXY

pytestmark = pytest.mark.extended

CLAIMS, PODS = "/api/v1/namespaces/lab/persistentvolumeclaims", "/api/v1/namespaces/lab/pods"
JOBS = "/apis/batch/v1/namespaces/lab/jobs"
JOB = f"{JOBS}/{job_name('digits-restored')}"
JOB_PODS = f"{PODS}?labelSelector=job-name={job_name('digits-restored')}"
CLAIM = f"{CLAIMS}/digits-restored"
DIGEST = hashlib.sha256(CONTENT).hexdigest()

Metisfl = Callable[..., Result]


def pod(**found: Any) -> Answer:
    metadata = {"name": "put", "uid": "pod", "ownerReferences": [{"uid": "uid-2"}]}
    return answer({"items": [{"metadata": metadata, "status": found}]})


RUNNING = pod(phase="Running")


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "digits.tar"
    path.write_bytes(CONTENT)
    return path


@pytest.fixture(params=[signal.SIGTERM, signal.SIGHUP], ids=["timeout", "closed terminal"])
def send_signal(request: pytest.FixtureRequest) -> Iterator[Callable[..., None]]:
    """A function that sends the signal to this process. Without a handler of the command, that fails the test."""
    previous = signal.signal(request.param, lambda *_: pytest.fail("the command would end without cleaning up"))
    yield lambda *_, **__: signal.raise_signal(request.param)
    signal.signal(request.param, previous)


# ---- export


def test_an_archive_is_saved_once_it_is_verified(server: ApiServer, metisfl: Metisfl, tmp_path: Path) -> None:
    server.answers = {OBJECT: federation(), PROXY: (200, {"Content-Type": "application/x-tar"}, CONTENT)}
    target = tmp_path / "saved.tar"
    result = metisfl("export", "digits", "-o", str(target))
    assert result.exit_code == 0, result.output
    assert target.read_bytes() == CONTENT
    assert result.output == f"{target}: version 7 of digits, {len(CONTENT) / 1024:.1f} KiB, sha256 {DIGEST}\n"


def test_a_large_download_shows_its_progress(
    server: ApiServer, metisfl: Metisfl, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("metisfl.host.progress.QUIET_BYTES", 0)
    server.answers = {OBJECT: federation(), PROXY: (200, {}, CONTENT)}
    size = f"{len(CONTENT) / 1024:.1f} KiB"
    downloading, checking, *_ = metisfl("export", "digits", "-o", str(file)).stderr.splitlines()
    assert downloading == f"downloading: {size} of {size}"
    assert checking == f"checking the archive: 512 B of {size}"


def test_a_download_that_a_signal_ends_leaves_no_hidden_file(
    server: ApiServer, metisfl: Metisfl, file: Path, send_signal: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    server.answers = {OBJECT: federation(), PROXY: (200, {}, CONTENT)}
    monkeypatch.setattr(Stream, "chunks", send_signal)
    assert metisfl("export", "digits", "-o", str(file)).exit_code == 1
    assert [path.name for path in file.parent.glob("*.tar*")] == ["digits.tar"]
    assert file.read_bytes() == CONTENT


def test_a_download_that_falls_silent_says_so(
    server: ApiServer, metisfl: Metisfl, file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    body = Mock(spec=io.RawIOBase, closed=False, **{"read.side_effect": TimeoutError})
    monkeypatch.setattr(
        Cluster, "stream_from_pod", lambda cluster, *_: Stream(HTTPResponse(body, preload_content=False), cluster)
    )
    server.answers = {OBJECT: federation()}
    assert "interrupted: nothing has arrived for 60 seconds" in metisfl("export", "digits", "-o", str(file)).output


@pytest.mark.parametrize("damage", [lambda c: c[:-700], lambda c: c[:3000] + b"\xff" + c[3001:]], ids=["cut", "byte"])
def test_one_that_arrives_damaged_does_not_replace_the_last(
    server: ApiServer, metisfl: Metisfl, file: Path, damage: Callable[[bytes], bytes]
) -> None:
    server.answers = {OBJECT: federation(), PROXY: (200, {}, damage(CONTENT))}
    result = metisfl("export", "digits", "-o", str(file))
    assert result.exit_code == 1
    assert "the archive arrived damaged" in result.output
    assert file.read_bytes() == CONTENT
    assert [path.name for path in file.parent.iterdir() if path.suffix == ".tar"] == ["digits.tar"]


@pytest.mark.parametrize(
    ("answers", "expected"),
    [
        ({}, "MetisFL is not installed"),
        (
            {"object": federation(), "proxy": (409, {}, b'{"detail": "no model version has been committed yet"}')},
            "the controller of 'digits' cannot export an archive: no model version has been committed yet",
        ),
        ({"object": federation(Progressing=("False", "UpgradeNeeded", "the pods are older"))}, "the pods are older"),
        (
            {
                "object": federation(Suspended=("True", "Suspended", "spec.suspend is true")),
                "proxy": status(503, "no endpoints available"),
            },
            "is not running (Suspended: spec.suspend is true), so it cannot export an archive; its data is "
            "on the Federation's volume claim, by default digits-controller",
        ),
        (
            {"object": federation(), "proxy": status(403, "is forbidden")},
            "you have no permission to reach the controller",
        ),
    ],
)
def test_why_there_is_no_archive_is_told(
    server: ApiServer, metisfl: Metisfl, tmp_path: Path, answers: dict[str, Answer], expected: str
) -> None:
    paths = {"object": OBJECT, "proxy": PROXY}
    server.answers = {paths[name]: response for name, response in answers.items()}
    result = metisfl("export", "digits", "-o", str(tmp_path / "digits.tar"))
    assert result.exit_code == 1
    assert expected in result.output
    assert not (tmp_path / "digits.tar").exists()


@pytest.mark.usefixtures("metisfl")
def test_the_code_of_a_federation_comes_from_the_beginning_of_its_archive(server: ApiServer) -> None:
    copy = CodeCopy(entrypoint="learner:Mine", code=CodeFiles(sha256="ab", files={"learner.py": b"pass"}))
    database = history(
        "CREATE TABLE code_copies (first_round, document)", f"INSERT INTO code_copies VALUES (3, '{copy.to_json()}')"
    )
    manifest = MANIFEST.model_copy(update={"members": [member("history.sqlite", database), *MANIFEST.members[1:]]})
    content = b"".join(write(manifest, [io.BytesIO(each) for each in (database, *MODELS.values())]))
    cluster = connect(None, None)
    for response, copies in (((200, {}, content), {3: copy}), ((200, {}, CONTENT), {}), ((409, {}, b"{}"), {})):
        server.answers = {OBJECT: federation(), PROXY: response}
        assert kept_code(cluster, "digits").copies == copies
    server.answers = {OBJECT: federation(), PROXY: (200, {}, content[:2000])}
    with pytest.raises(ClusterError, match="the archive with the code of 'digits' cannot be read"):
        kept_code(cluster, "digits")


# ---- restore


@pytest.fixture
def volume(server: ApiServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder to which the Job's receiver writes. It runs in a thread."""
    folder = tmp_path / "volume"
    folder.mkdir()
    ours, theirs = socket.socketpair()
    thread = threading.Thread(target=receiver.serve, args=(theirs, receiver.Volume(folder, "restoring")))
    thread.start()
    monkeypatch.setattr(Cluster, "forward", lambda *_: ours.dup())
    monkeypatch.setattr(receiver, "_sync", lambda _: None)
    monkeypatch.setattr(putting, "_REMOVAL_SECONDS", 0)
    server.answers = {JOB_PODS: RUNNING}
    with ours, theirs:
        yield folder
        ours.shutdown(socket.SHUT_RDWR)
        thread.join()


def content_of(folder: Path) -> dict[Path, bytes | None]:
    return {path.relative_to(folder): None if path.is_dir() else path.read_bytes() for path in folder.rglob("*")}


def created_pod(server: ApiServer) -> Any:
    return server.created[1][1]["spec"]["template"]["spec"]


def test_an_archive_becomes_a_claim_that_a_federation_can_go_on_from(
    server: ApiServer, metisfl: Metisfl, file: Path, volume: Path, tmp_path: Path
) -> None:
    result = metisfl("restore", str(file))
    assert result.exit_code == 0, result.output
    assert result.output.endswith("spec.controller.storage.existingClaim: digits-restored\n")
    unpack(io.BytesIO(CONTENT), tmp_path / "unpacked")
    assert content_of(volume) == content_of(tmp_path / "unpacked")
    (claims, claim), (jobs, _) = server.created
    assert (claims, jobs) == (CLAIMS, JOBS)
    assert claim["spec"] == {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    # The operator reads it as the plan that it once wrote.
    plan = PartitionPlan.parse(claim["metadata"]["annotations"]["metisfl.dev/partition-plan"])
    assert plan == PartitionPlan(count=4, offsets={"a": 0, "b": 2}, sizes={"a": 2, "b": 1})
    (container,) = created_pod(server)["containers"]
    assert container["image"] == default_image("controller")
    assert container["command"][-1] == "restoring", "no controller starts while the files arrive"
    assert created_pod(server)["volumes"][0]["persistentVolumeClaim"] == {"claimName": "digits-restored"}
    assert server.deleted == [JOB]


@pytest.mark.usefixtures("volume")
def test_claim_image_and_size_can_be_chosen(server: ApiServer, metisfl: Metisfl, file: Path) -> None:
    server.answers = {f"{PODS}?labelSelector=job-name={job_name('two')}": RUNNING}
    options = ["--claim", "two", "--size", "20Gi", "--storage-class", "fast", "--image", "mine:1"]
    result = metisfl("restore", str(file), *options)
    assert result.exit_code == 0, result.output
    (_, claim), _ = server.created
    assert claim["metadata"]["name"] == "two"
    assert claim["spec"]["resources"]["requests"]["storage"] == "20Gi"
    assert claim["spec"]["storageClassName"] == "fast"
    assert created_pod(server)["containers"][0]["image"] == "mine:1"


@pytest.mark.usefixtures("volume")
def test_the_volume_is_filled_on_a_node_where_the_controller_can_run(
    server: ApiServer, metisfl: Metisfl, file: Path
) -> None:
    term = {"matchExpressions": [{"key": "zone", "operator": "In", "values": ["north"]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    nodes = {"nodeSelector": {"disk": "fast"}, "tolerations": [{"operator": "Exists"}], "affinity": affinity}
    controller = nodes | {"affinity": affinity | {"podAntiAffinity": {}}}
    server.answers[OBJECT] = answer({"spec": {"controller": controller}, "status": {}})
    result = metisfl("restore", str(file))
    assert result.exit_code == 0, result.output
    assert {name: created_pod(server)[name] for name in nodes} == nodes


def test_a_volume_with_a_state_is_not_written(server: ApiServer, metisfl: Metisfl, file: Path, volume: Path) -> None:
    (volume / "models").mkdir()
    assert "already contains the state of a federation" in metisfl("restore", str(file)).output
    assert content_of(volume) == {Path("models"): None}
    assert server.deleted[-1] == CLAIM


def test_an_archive_that_changes_after_its_verification_is_not_restored(
    server: ApiServer, metisfl: Metisfl, file: Path, volume: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def change(*_: object) -> None:
        file.write_bytes(CONTENT + b"more")

    monkeypatch.setattr("metisfl_driver.cluster.restoring.lost_claim", change)
    assert "has changed while it was read" in metisfl("restore", str(file)).output
    assert (content_of(volume), server.deleted[-1]) == ({}, CLAIM)


def test_a_damaged_archive_reaches_no_cluster(server: ApiServer, metisfl: Metisfl, file: Path) -> None:
    file.write_bytes(CONTENT[:-600])
    result = metisfl("restore", str(file))
    assert result.exit_code == 1
    assert f"{file} cannot be restored: it is incomplete" in result.output
    assert (server.created, server.asked) == ([], [])


REFUSED = status(409, 'persistentvolumeclaims "digits-restored" already exists')
PULLING = pod(
    phase="Pending",
    containerStatuses=[{"state": {"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}}}],
)
ENDED = pod(phase="Failed", containerStatuses=[{"state": {"terminated": {"reason": "Error", "message": "no room"}}}])


@pytest.mark.usefixtures("volume")
@pytest.mark.parametrize(
    ("found", "refused", "expected", "deleted"),
    [
        (RUNNING, {CLAIMS: REFUSED}, "already exists; choose another name with --claim", {}),
        (RUNNING, {JOBS: status(403, "exceeded quota")}, "exceeded quota", {CLAIM: "uid-1"}),
        (PULLING, {}, "cannot get its image: ImagePullBackOff: no such image", {JOB: "uid-2", CLAIM: "uid-1"}),
        (ENDED, {}, "ended: Error: no room", {JOB: "uid-2", CLAIM: "uid-1"}),
    ],
)
def test_when_it_fails_what_was_made_is_removed_by_its_uid(
    server: ApiServer, metisfl: Metisfl, file: Path, found: Answer, refused: Any, expected: str, deleted: dict[str, str]
) -> None:
    server.answers, server.refused = {JOB_PODS: found}, refused
    result = metisfl("restore", str(file))
    assert result.exit_code == 1
    assert expected in re.sub(r"\s+", " ", result.output)
    assert {path: given["uid"] for path, given in zip(server.deleted, server.preconditions, strict=True)} == deleted


@pytest.mark.usefixtures("volume")
def test_a_restore_that_a_signal_ends_leaves_no_claim(
    server: ApiServer, metisfl: Metisfl, file: Path, send_signal: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("metisfl_driver.cluster.restoring.transfer", send_signal)
    assert metisfl("restore", str(file)).exit_code == 1
    assert set(server.deleted) == {JOB, CLAIM}


def test_an_object_whose_making_was_not_answered_is_removed(server: ApiServer, metisfl: Metisfl, file: Path) -> None:
    server.silent = {("POST", CLAIMS)}
    result = metisfl("restore", str(file))
    assert result.exit_code == 1
    assert "cannot be reached" in result.output
    assert (server.deleted, server.preconditions) == ([CLAIM], [{"uid": "uid-1"}])


@pytest.mark.parametrize("answer", [None, status(504, "timed out")], ids=["none", "timeout"])
def test_an_object_of_somebody_else_is_left_alone(
    server: ApiServer, metisfl: Metisfl, file: Path, answer: Answer | None
) -> None:
    """There under the same name, made by another run of the same command, when the answer is lost or is no refusal."""
    labels = {"app.kubernetes.io/name": "metisfl-restore", "metisfl.dev/command": "another"}
    theirs = {"metadata": {"name": "digits-restored", "uid": "theirs", "labels": labels}}
    server.answers = {CLAIM: (200, {}, json.dumps(theirs).encode())}
    if answer is None:
        server.silent = {("POST", CLAIMS)}
    else:
        server.refused = {CLAIMS: answer}
    assert metisfl("restore", str(file)).exit_code == 1
    assert CLAIM in server.asked
    assert server.deleted == []


@pytest.mark.usefixtures("volume")
def test_a_whole_claim_stays_when_its_job_cannot_be_removed(server: ApiServer, metisfl: Metisfl, file: Path) -> None:
    server.silent = {("DELETE", JOB)}
    assert "existingClaim: digits-restored" in metisfl("restore", str(file)).output
    assert server.deleted == [JOB]


@pytest.mark.usefixtures("volume")
def test_pickles_reach_the_cluster_only_with_trust(server: ApiServer, metisfl: Metisfl, file: Path) -> None:
    file.write_bytes(archive_with_rule_state("custom.strategy"))
    refused = metisfl("restore", str(file))
    assert (refused.exit_code, "add --trust" in refused.output, server.asked) == (1, True, [])
    assert "add --trust" not in metisfl("restore", str(file), "--trust").output
    assert server.asked
