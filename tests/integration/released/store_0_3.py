"""Writes `stored_0_3.tar.xz`: what release 0.3.0 leaves on a disk, and what it offers to programs.

    python -m tests.integration.released.store_0_3

| folder | content |
|---|---|
| `analyses/NAME` | the `trial` with masks and its site `c`, interrupted in the middle of the analysis NAME |
| `analyses/complete` | the same after its end, with an archive and the CSV files of its results |
| `offers` | a coordinator, an inbox, and a site with a study in each of `STATES`. The site was killed in a training |
| `interface.json` | commands, Python names, REST paths and fields, as `interface` describes them |

The archive has the keys of these runs, which protect nothing. `storing_hooks` keeps their certificates from expiring.
"""

from __future__ import annotations

import hashlib
import json
import re
import shutil
import signal
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx
import yaml

from tests.integration.released import interface, used_names
from tests.integration.released.machine import SITE, Machine, write_document
from tests.integration.released.release import COMMITS, ROOT, Release, release_in
from tests.integration.released.store_0_1 import read
from tests.integration.released.store_0_2 import PRIVATE
from tests.integration.released.store_0_2_dev import LEARNER, MASKS, ROUNDS, STORED_ROUNDS
from tests.integration.released.trial import JOIN, POLICY, TRIAL, write_sites
from tests.support.waiting import eventually

STORED_0_3 = Path(__file__).with_name("stored_0_3.tar.xz")
INTERRUPTED = {"odds": 3, "hazards": 3, "risk": 5, "spread": 2}
"""The step of each analysis that the site did not answer."""

MAX_TRAININGS = 20
_GROUPS = [{"name": name, "external": True, "maxLearners": 1} for name in (SITE, "south", "west")]
_STEPS = {
    "learner": {"entrypoint": "step_learner:StepLearner", "dataset": "steps"},
    "learnerGroups": _GROUPS[:1],
    "termination": {"maxRounds": ROUNDS},
}
STUDIES = {
    "finished": _STEPS | {"termination": {"maxRounds": STORED_ROUNDS}},
    "halfway": _STEPS,
    "postponed": _STEPS | MASKS | {"learnerGroups": _GROUPS},
    "unwanted": _STEPS | {"privacy": PRIVATE["privacy"], "training": PRIVATE["training"]},
    "unread": TRIAL | {"learner": {"dataset": "trial"}, "learnerGroups": _GROUPS},
}
"""The offer of `unread` is only in the inbox."""

STATES = {"finished": "ended", "halfway": "running", "postponed": "paused", "unwanted": "declined", "unread": "waiting"}
_SCHEMAS = """
import json
from metisfl.sites.policy import PolicyFile
try:
    from metisfl.offers.settings import Site
except ModuleNotFoundError:
    from metisfl_site.offers.settings import Site
print(json.dumps({"Site": Site.model_json_schema(), "SitePolicy": PolicyFile.model_json_schema()}))
"""
_COMMANDS = """
import json
from metisfl_cli.main import main
from tests.integration.released.interface import commands
print(json.dumps(commands(main)))
"""


def write_trial(folder: Path, **spec: object) -> None:
    write_sites(folder)
    write_document(folder / "federation.yaml", "Federation", TRIAL | spec, "trial")
    write_document(folder / "policy.yaml", "SitePolicy", POLICY)


def main() -> None:
    with storing("0.3.0", STORED_0_3):
        pass


@contextmanager
def storing(version: str, file: Path) -> Iterator[tuple[Release, Path]]:
    """Write the archive `file` with a release's code. The block can add to the folder that is archived."""
    with TemporaryDirectory() as temporary:
        release, stored = release_in(Path(temporary) / "release", version), Path(temporary) / "stored"
        shutil.copy(Path(__file__).with_name("storing_hooks.py"), release.folder / "core" / "sitecustomize.py")
        for folder in ("analyses/complete", "offers/cards", "offers/inbox", "offers/code"):
            (stored / folder).mkdir(parents=True)
        openapi = _analyses(Machine(stored / "analyses" / "complete", release.environment))
        _offers(Machine(stored / "offers", release.environment))
        (stored / "interface.json").write_text(json.dumps(describe_interface(release, COMMITS[version], openapi)))
        yield release, stored
        _make_paths_relative(stored)
        with tarfile.open(file, "w:xz") as archive:
            archive.add(stored, ".", filter=_kept)
    with tarfile.open(file) as archive:
        for entry in filter(tarfile.TarInfo.isfile, archive):
            content = archive.extractfile(entry).read()
            assert not any(str(path).encode() in content for path in (temporary, ROOT)), f"{entry.name} has a path"


def _make_paths_relative(stored: Path) -> None:
    """Sites record the absolute paths of published models and of their data sets' records. Commands run in the home
    directory, so relative ones mean the same. Checksums are computed again, as the release computes them."""

    def checksum(content: dict, previous: str = "") -> str:
        return hashlib.sha256((previous + json.dumps(content, sort_keys=True)).encode()).hexdigest()

    home = rf"{re.escape(str(stored))}/(analyses/complete|projects/\w+|\w+)"
    for file in stored.rglob("origin.json"):
        file.write_text(re.sub(f'"{home}"', '"."', file.read_text()))
    for file in stored.rglob("records.json"):
        # The path in this file is relative to the site's folder, which is in the home directory.
        file.write_text(re.sub(f"{home}/", "../", file.read_text()))
    for file in (*stored.rglob("*.json"), *stored.rglob("*.jsonl")):
        text, changes = re.subn(f"{home}/", "", file.read_text())
        if not changes:
            continue
        if file.name == "record.json":
            link = json.loads(text)["link"]
            text = json.dumps({"link": link, "sha256": checksum(link)})
        elif file.name == "ledger.jsonl":
            entries, digest = [json.loads(line) for line in text.splitlines()], ""
            for entry in entries:
                del entry["digest"]
                entry["digest"] = digest = checksum(entry, digest)
            text = "".join(json.dumps(entry) + "\n" for entry in entries)
        file.write_text(text)


def _kept(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    left_out = {"logs", "learner.log", "report.html", "__pycache__"}
    return None if Path(entry.name).name in left_out else entry


def _analyses(machine: Machine) -> dict:
    """Returns the controller's OpenAPI document."""
    folder = machine.folder
    write_trial(folder)
    for number, name in enumerate(INTERRUPTED):
        openapi = _interrupt(machine, name, *(["--resume"] if number else []))
        shutil.copytree(folder, folder.with_name(name))
    _complete(machine)
    return openapi


def _interrupt(machine: Machine, name: str, *options: str) -> dict:
    """Run the trial until the site stalls in the analysis `name`. Returns the controller's OpenAPI document."""
    folder = machine.folder
    stalled = folder / "stalled"
    step = INTERRUPTED[name]
    with (
        machine.coordinating("federation.yaml", "run", "c", *options),
        machine.running(*JOIN, end=signal.SIGKILL, STALLS_IN_ANALYSIS=f"{name} {step} {stalled}"),
    ):
        eventually(stalled.exists, f"the site has reached step {step} of {name}", 100)
        address = json.loads(read(folder / "run" / "endpoints.json"))["http"]
        headers = {"Authorization": f"Bearer {read(folder / 'run' / 'api-token').strip()}"}
        with httpx.Client(base_url=f"http://{address}", headers=headers, timeout=60, trust_env=False) as api:
            openapi = api.get("/openapi.json").raise_for_status().json()
            (folder / "archive.tar").write_bytes(api.get("/v1/archive").raise_for_status().content)
    stalled.unlink()
    (folder / "entries.json").write_text(json.dumps(machine.entries("c")))
    return openapi


def _complete(machine: Machine) -> None:
    with machine.coordinating("federation.yaml", "run", "c", "--resume") as run:
        machine.metisfl(*JOIN)
        assert run.wait(100) == 0
    (machine.folder / "entries.json").write_text(json.dumps(machine.entries("c")))
    machine.metisfl("results", "run", "-o", "tables")


def _offers(machine: Machine) -> None:
    folder = machine.folder
    for place in (folder, folder / "code"):
        shutil.copy(LEARNER, place)
        shutil.copy(LEARNER.with_name("spread.py"), place)
    machine.metisfl("offer", "--new-key", "signing")
    machine.site("init", "--name", SITE, "--inbox", "inbox", "--coordinator", "signing.pub")
    # `init` writes absolute paths.
    datasets = {
        "steps": {"policy": {"maxTrainings": MAX_TRAININGS}},
        "trial": {"policy": {"analyses": POLICY["analyses"]}},
    }
    spec = yaml.safe_load(read(folder / SITE / "site.yaml"))["spec"] | {"inbox": "../inbox", "datasets": datasets}
    write_document(folder / SITE / "site.yaml", "Site", spec | {"pollSeconds": 1}, SITE)
    with ExitStack() as stack:
        serve = ("site", "serve", "--dir", SITE)
        with machine.running(*serve, end=signal.SIGKILL, STALLS_IN_ROUND=str(STORED_ROUNDS + 1)):
            for study, spec in STUDIES.items():
                write_document(folder / f"{study}.yaml", "Federation", spec, study)
                stack.enter_context(machine.coordinating(f"{study}.yaml", study, SITE))
            shutil.copy(folder / SITE / f"{SITE}.pub", folder / "cards")
            digests = {study: machine.offer(study) for study in STUDIES if study != "unread"}
            machine.site("list")
            machine.site("decline", "unwanted")
            for study in ("postponed", "finished", "halfway"):
                machine.site("approve", study, digests[study])
            machine.site("pause", "postponed")

            def settled() -> bool:
                ledger = read(folder / SITE / "studies" / "halfway" / "state" / "ledger.jsonl")
                told = '"declined"' in read(folder / SITE / "progress" / "unwanted.json")
                return told and ledger.count('"training"') > STORED_ROUNDS and machine.states()["finished"] == "ended"

            eventually(settled, "each study has reached its state", 100, pause=1)
        digests["unread"] = machine.offer("unread")
    for study in STUDIES.keys() - {"halfway"}:
        shutil.rmtree(folder / study)
    entries = {study: machine.entries(f"{SITE}/studies/{study}/state") for study in ("finished", "halfway")}
    (folder / "said.json").write_text(json.dumps({"digests": digests, "entries": entries}))


def describe_interface(release: Release, commit: str, openapi: dict) -> dict:
    schemas = json.loads(release.run(_SCHEMAS))
    return {
        "commands": json.loads(release.run(_COMMANDS)),
        "python": interface.python_names(release.folder, documented=True),
        "imported": used_names.imported(commit),
        "run": used_names.run(commit),
        "rest": interface.rest_paths(openapi),
        "Federation": interface.federation_fields(yaml.safe_load(release.metisfl(release.folder, "crd"))),
        **{kind: interface.fields(schema, kind) for kind, schema in schemas.items()},
    }


if __name__ == "__main__":
    main()
