"""Writes `stored_0_7.tar.xz`, which only has `interface.json`: what release 0.7.0 offers to programs.

python -m tests.integration.released.store_0_7
"""

from __future__ import annotations

import json
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx

from tests.integration.released.machine import Machine
from tests.integration.released.release import COMMITS, release_in
from tests.integration.released.store_0_3 import describe_interface, write_trial
from tests.integration.released.store_0_6 import ARCHIVES
from tests.support.waiting import HANG_SECONDS

STORED_0_7 = Path(__file__).with_name("stored_0_7.tar.xz")
INTERFACES = ARCHIVES | {"0.7.0": STORED_0_7}
"""The archives that have `interface.json`, by version."""


def main() -> None:
    with TemporaryDirectory() as temporary:
        folder = Path(temporary)
        release = release_in(folder / "release", "0.7.0")
        write_trial(folder)
        with Machine(folder, release.environment).coordinating("federation.yaml", "run", "c"):
            address = json.loads((folder / "run/endpoints.json").read_text())["http"]
            headers = {"Authorization": f"Bearer {(folder / 'run/api-token').read_text().strip()}"}
            answer = httpx.get(f"http://{address}/openapi.json", headers=headers, timeout=HANG_SECONDS, trust_env=False)
        interface = describe_interface(release, COMMITS["0.7.0"], answer.raise_for_status().json())
        (folder / "interface.json").write_text(json.dumps(interface))
        with tarfile.open(STORED_0_7, "w:xz") as archive:
            archive.add(folder / "interface.json", "./interface.json")


if __name__ == "__main__":
    main()
