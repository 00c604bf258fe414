"""Release 0.8.0 knows no environments. It refuses what it cannot do, and still reads a site's description."""

import shutil
import subprocess

import pytest
import yaml

from metisfl.federation.terms import required_capabilities
from metisfl.spec import parse_federation
from metisfl.wire.capabilities import refusal
from metisfl_driver.local.folder.bundles import write_bundles
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder
from tests.integration.released.release import METISFL
from tests.support.consortium import Consortium
from tests.support.environments import build_environment, run_at_start
from tests.support.waiting import HANG_SECONDS

LEARNER = {"entrypoint": "learner:Mean", "dataset": "values", "environment": "one"}


@pytest.fixture
def release(release_of):
    return release_of("0.8.0")


@pytest.fixture
def group(tmp_path):
    return Consortium(tmp_path, ["north"])


def test_an_earlier_site_refuses_the_offer_and_its_learner_is_refused(group, release):
    federation = parse_federation(group.federation("study", learner=LEARNER))
    run = RunFolder(group.root / "study")
    write_bundles(federation, run, prepare_run(run, federation, resume=False), "127.0.0.1:1")
    group.offer("study")
    options = {"cwd": group.root / "north", "env": release.environment | group.environment("north")}
    listed = subprocess.run(
        [*METISFL, "site", "list"], capture_output=True, text=True, timeout=HANG_SECONDS, check=True, **options
    )
    assert "is refused: this release does not understand its field 'terms.environment'; upgrade" in listed.stderr
    assert not (group.root / "north" / "offers").exists()

    announced = release.run("from metisfl.wire.capabilities import announced; print(*announced())")
    message = refusal(required_capabilities(federation.spec), set(map(int, announced.split())), "learner")
    assert "does not run a study in a named environment" in message


def test_descriptions_are_read_in_both_directions_and_an_earlier_environment_is_refused(group, release):
    cards, description = group.root / "cards", group.root / "north" / "north.description.yaml"
    (group.project / "plain.yaml").write_text(yaml.safe_dump(group.federation("plain")))
    (group.project / "named.yaml").write_text(yaml.safe_dump(group.federation("named", learner=LEARNER)))
    release.metisfl(description.parent, "site", "describe")
    shutil.copy(description, cards)
    assert "it has no environment one" in group.metisfl("check", "named.yaml", "--sites", cards, status=1)

    environments = {name: {"python": str(build_environment(group.root / name))} for name in ("one", "earlier")}
    run_at_start(group.root / "earlier", f"sys.path[:0] = {release.environment['PYTHONPATH'].split(':')!r}")
    group.edit("north", lambda spec: spec.update(environments=environments))
    said = group.site("north", "describe")
    assert "earlier: no learner can be started in it (its release of MetisFL is older than the service's)" in said
    shutil.copy(description, cards)
    assert "one/numpy" in description.read_text()
    assert "north: no conflict found" in release.metisfl(group.project, "check", "plain.yaml", "--sites", str(cards))
