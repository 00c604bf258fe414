"""Writes the archive of the last release by running its code. `archives` describes the content.

python -m tests.integration.released.recording
"""

import hashlib
import json
import re
import shutil
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

import yaml

from tests.integration.released import interface, used_names
from tests.integration.released.archives import ARCHIVES
from tests.integration.released.behaviour.observing import example_policies, observe
from tests.integration.released.machine import Machine
from tests.integration.released.projects import PROJECTS
from tests.integration.released.recording import runs, sites
from tests.integration.released.release import COMMITS, LAST, ROOT, Release, release_in

_SCHEMAS = """
import json
from metisfl.sites.policy import PolicyFile
from metisfl_site.offers.settings import Site
print(json.dumps({"Site": Site.model_json_schema(), "SitePolicy": PolicyFile.model_json_schema()}))
"""
_COMMANDS = """
import json
from metisfl_cli.main import main
from tests.integration.released.interface import commands
print(json.dumps(commands(main)))
"""


def main() -> None:
    with TemporaryDirectory() as temporary:
        release, stored = release_in(Path(temporary) / "release", LAST), Path(temporary) / "stored"
        shutil.copy(Path(__file__).with_name("hooks.py"), release.folder / "core" / "sitecustomize.py")
        _record(release, stored)
        _make_paths_relative(stored)
        with tarfile.open(ARCHIVES[LAST], "w:xz") as archive:
            archive.add(stored, ".", filter=_kept)
    with tarfile.open(ARCHIVES[LAST]) as archive:
        for entry in filter(tarfile.TarInfo.isfile, archive):
            content = archive.extractfile(entry).read()
            assert not any(str(path).encode() in content for path in (temporary, ROOT)), f"{entry.name} has a path"


def _record(release: Release, stored: Path) -> None:
    def machine(folder: str) -> Machine:
        (stored / folder).mkdir(parents=True)
        return Machine(stored / folder, release)

    runs.sweeps(machine("sweeps/finished"), machine("sweeps/interrupted"))
    runs.gradient_steps(machine("gradient-steps"))
    runs.script(machine("script"))
    runs.asynchronous(machine("asynchronous"))
    runs.clusters(machine("clusters"))
    runs.fault(machine("fault"))
    for name in PROJECTS:
        runs.project(machine(f"projects/{name}"))
    sites.offers(machine("offers"))
    sites.default_masks(machine("default-masks"))
    openapi = sites.analyses(machine("analyses/complete"))
    (stored / "interface.json").write_text(json.dumps(_interface(release, COMMITS[LAST], openapi)))
    seen = observe(stored.with_name("behaviour"), release.environment, example_policies(LAST))
    (stored / "behaviour.json").write_text(json.dumps(seen))


def _interface(release: Release, commit: str, openapi: dict) -> dict:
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


def _make_paths_relative(stored: Path) -> None:
    """Sites record the absolute paths of published models and of their data sets' records. Commands run in the home
    directory, so relative ones mean the same. Checksums are computed again, as the release computes them."""

    def checksum(content: dict, previous: str = "") -> str:
        return hashlib.sha256((previous + json.dumps(content, sort_keys=True)).encode()).hexdigest()

    home = rf"{re.escape(str(stored))}/(analyses/complete|(projects|sweeps)/\w+|[\w-]+)"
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


if __name__ == "__main__":
    main()
