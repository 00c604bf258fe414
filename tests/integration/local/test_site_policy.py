"""`metisfl join --policy` refuses before any of the site's code is imported, with and without an aggregator."""

import asyncio
import json
import sys
from asyncio.subprocess import PIPE, STDOUT

import httpx
import pytest

from metisfl.sites.bundle import BundleSpec, make_bundle, write_bundle
from tests.integration.in_process import controller, federation


@pytest.mark.parametrize(
    ("options", "field", "value"),
    [
        ((), "entrypoints", ["mine:Other"]),
        (("--aggregate", "2"), "entrypoints", ["mine:Other"]),
        (("--aggregate", "2"), "parameters", {}),
    ],
)
async def test_both_sides_learn_the_field(tmp_path, options, field, value):
    (tmp_path / "mine.py").write_text("open('imported', 'w').close()")
    policy = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": {field: value}}
    (tmp_path / "site.yaml").write_text(json.dumps(policy))
    spec = {
        "learner": {"entrypoint": "mine:Mine", "parameters": {"data": "/other"}},
        "learnerGroups": [{"name": "site", "external": True, "maxLearners": 1}],
    }
    async with controller(tmp_path, federation(1, 1, **spec)) as addresses, httpx.AsyncClient(trust_env=False) as http:
        bundle = BundleSpec(
            federation="test", group="site", max_learners=1, endpoint=addresses["grpc"], entrypoint="mine:Mine"
        )
        write_bundle(tmp_path / "bundle.yaml", make_bundle(bundle))
        command = (sys.executable, "-m", "metisfl", "join", "bundle.yaml", "--policy", "site.yaml", *options)
        site = await asyncio.create_subprocess_exec(*command, cwd=tmp_path, stdout=PIPE, stderr=STDOUT)
        output, _ = await asyncio.wait_for(site.communicate(), 100)
        status = (await http.get(f"http://{addresses['http']}/v1/federation")).text
    assert site.returncode == 8, output
    assert f"policy, spec.{field}:" in output.decode()
    assert f"policy, spec.{field}:" in status
    assert not (tmp_path / "imported").exists()
