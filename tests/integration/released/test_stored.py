"""What release 0.1.0 stored opens, whole, and that release still reads what is written today."""

import hashlib
import json
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml

from metisfl.archive import unpack, verify
from metisfl.federation.partitions import PartitionPlan
from metisfl_controller.state.export import export
from metisfl_controller.state.inspection import federation_of
from metisfl_controller.state.store import Store
from metisfl_driver.bundle import Bundle, read_bundle
from tests.integration.released.archives import STORED_0_1
from tests.integration.released.release import unpacked

ARRAYS = {"slope": np.zeros(1, np.float32), "offset": np.zeros(1, np.float32)}


@pytest.fixture
def stored(tmp_path: Path) -> Path:
    """A state directory of which version 6 is the newest, and beside that an archive of version 5."""
    return unpacked(STORED_0_1, tmp_path / "stored")


def spec_of(stored: Path) -> dict[str, Any]:
    spec = yaml.safe_load((stored / "federation.yaml").read_text())["spec"]
    return {**spec, "security": {"tls": {"mode": "Disabled"}}}


async def train_a_round(table: Any) -> dict[str, Any]:
    """One more than there are; its document."""
    players = [table.player(name, ARRAYS, frozen=()) for name in ("silo-0", "silo-1")]
    for player in players:
        await player.enter()
    for player in players:
        await player.delivers(await player.task("TRAIN"))
    for player in players:
        await player.task("TRAIN")
    newest: dict[str, Any] = (await table.get("/v1/rounds")).json()[-1]
    return newest


METRICS = ("metrics", "evaluatorMetrics")


async def check_history(table: Any, stored: Path) -> None:
    """Everything that release 0.1.0 said of its rounds is said now; there may be more."""
    said = json.loads((stored / "said.json").read_text())
    rounds = (await table.get("/v1/rounds")).json()
    # The metrics of the last one were still to come.
    for before, now in zip(said["/v1/rounds"][:-1], rounds, strict=False):
        means = {key: [{**each, "pooled": False} for each in before[key]] for key in before if key in METRICS}
        assert {**now, **before, **means} == now
    before = {model["version"]: model["sha256"] for model in said["/v1/models"]}
    now = {model["version"]: model["sha256"] for model in (await table.get("/v1/models")).json()}
    common = before.keys() & now.keys()
    assert common, "some are still kept"
    assert all(before[version] == now[version] for version in common)


async def test_a_controller_goes_on_from_its_state(served: Callable[..., Any], stored: Path) -> None:
    uid, model = federation_of(stored), stored / "models" / "v000006.safetensors"
    async with served(settings={"METISFL_STATE_DIR": str(stored)}, **spec_of(stored)) as table:
        status = await table.status()
        assert (status["uid"], status["committedRounds"], status["incarnation"]) == (uid, 6, 2)
        assert status["globalModel"]["sha256"] == hashlib.sha256(model.read_bytes()).hexdigest()
        await check_history(table, stored)
        assert (await train_a_round(table))["number"] == 7
    with closing(Store(stored, uid or "", "lines")) as store:
        assert store.format == 1


async def test_another_federation_goes_on_from_its_archive(
    served: Callable[..., Any], stored: Path, tmp_path: Path
) -> None:
    manifest, _ = verify(stored / "archive.tar")
    assert (manifest.format, manifest.version, manifest.plan.sizes) == (1, 5, {"silo": 2})
    with (stored / "archive.tar").open("rb") as file:
        unpack(file, tmp_path / "state")
    async with served(settings={"METISFL_ADOPT_STATE": "true"}, **spec_of(stored)) as table:
        assert (await table.status())["committedRounds"] == 5
        await check_history(table, stored)
        assert (await train_a_round(table))["number"] == 6


def test_one_can_go_back_to_release_0_1_0(release_of, stored: Path, tmp_path: Path) -> None:
    """Its own code opens a state directory and an archive that were written today."""
    uid = federation_of(stored) or ""
    with closing(Store(stored, uid, "lines")) as store:
        made = export(store, "lines", uid, PartitionPlan(count=2, offsets={"silo": 0}, sizes={"silo": 2}))
        (tmp_path / "today.tar").write_bytes(b"".join(made.content()))
    program = """
import sys
from pathlib import Path
from metisfl.archive import verify
from metisfl_controller.state.store import Store
state, uid, archive = sys.argv[1:]
found = Store(Path(state), uid, "lines").snapshot()
print(found.latest.version, found.incarnation, verify(Path(archive))[0].version)
"""
    assert release_of("0.1.0").run(program, str(stored), uid, str(tmp_path / "today.tar")).split() == ["6", "3", "6"]


@pytest.mark.parametrize("tls", [True, False])
def test_its_bundles_are_read(release_of, tmp_path: Path, tls: bool) -> None:
    program = """
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from metisfl.bundle import BundleSpec, BundleTls, make_bundle, write_bundle
from metisfl.tls.authority import make_root
from metisfl.tls.pem import certificates_pem, key_pem
root = make_root("uid", timedelta(days=1), datetime.now(UTC))
chain, key = certificates_pem([root.certificate]).decode(), key_pem(root.key).decode()
tls = BundleTls(ca=chain, certificate=chain, key=key, server_name="controller") if sys.argv[2] == "True" else None
spec = BundleSpec(
    federation="digits", group="site", max_learners=3, endpoint="fl.example.org:443", entrypoint="mine:Mine", tls=tls
)
bundle = make_bundle(spec)
write_bundle(Path(sys.argv[1]), bundle)
print(bundle.model_dump_json())
"""
    written = release_of("0.1.0").run(program, str(tmp_path / "bundle.yaml"), str(tls))
    assert read_bundle(tmp_path / "bundle.yaml") == Bundle.model_validate_json(written, by_name=True)
