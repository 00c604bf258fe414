"""A site of an earlier release uses the one port of a coordinator's service."""

import json
from contextlib import closing

import pytest
from safetensors.numpy import load_file

from tests.support.standing_coordinator import NEEDS_LINUX, ServedConsortium
from tests.support.waiting import HANG_SECONDS

RELEASES = {"site-a": "0.6.0"}
"""The release of each site. Offers exist since 0.3.0, and each further site adds about ten seconds."""


@pytest.mark.skipif(**NEEDS_LINUX)
def test_a_site_fetches_the_offer_and_trains_through_the_port(tmp_path, release_of):
    with closing(ServedConsortium(tmp_path, list(RELEASES))) as group:
        group.serve_coordinator()
        started = group.start_study("one")
        for site, version in RELEASES.items():
            search_path = release_of(version).environment["PYTHONPATH"]
            root_certificate = group.folder.root / "coordinator.crt"
            prefix = group.prefix[site] = ["env", f"PYTHONPATH={search_path}", f"SSL_CERT_FILE={root_certificate}"]
            for command in (["list"], ["approve", "one", group.digest(site, started)]):
                process = group.start(site, "site", *command, "--dir", tmp_path / site, user=site, prefix=prefix)
                assert process.wait(HANG_SECONDS) == 0, group.logs()
            group.serve(site)
        group.until_event("ended", "one", None)

    run = group.folder.study("one").run
    assert load_file(run.model)["mean"][0] == pytest.approx(4 * (len(RELEASES) + 1) * (1 - 1 / 8))
    assert json.loads(run.summary.read_text())["warnings"] == []
