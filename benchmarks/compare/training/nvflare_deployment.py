"""NVIDIA FLARE, provisioned with mutual TLS. Run it only through `benchmarks.compare.isolation`.

The server and each site run their startup kits, and keep one process for the job.
"""

import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from nvflare.fuel.flare_api.flare_api import new_secure_session
from nvflare.job_config.api import FedJob

from benchmarks.compare.children import answers, free_ports
from benchmarks.compare.systems.nvflare import allowed_classes
from benchmarks.compare.training import services

POLL_SECONDS = 0.1
"""The pause between polls. With shorter ones, the polls would take CPU time from the tasks."""

SCHEME = "tcp"
SERVER = "localhost"
ADMIN = "admin@example.com"


def provision(folder: Path, port: int, sites: Sequence[str], classes: Sequence[type]) -> Path:
    """Write a startup kit for each participant. Returns the folder that holds them."""
    participants = [
        {"name": SERVER, "type": "server", "fed_learn_port": port},
        {"name": ADMIN, "type": "admin", "role": "project_admin"},
        *({"name": site, "type": "client"} for site in sites),
    ]
    project = {
        "api_version": 3,
        "name": "compare",
        "description": "A benchmark",
        "participants": [{**participant, "org": "compare"} for participant in participants],
        "builders": [
            {"path": "nvflare.lighter.impl.workspace.WorkspaceBuilder"},
            {"path": "nvflare.lighter.impl.static_file.StaticFileBuilder", "args": {"scheme": SCHEME}},
            {"path": "nvflare.lighter.impl.cert.CertBuilder"},
            {"path": "nvflare.lighter.impl.signature.SignatureBuilder"},
        ],
    }
    (folder / "project.yml").write_text(json.dumps(project))
    command = [sys.executable, "-m", "nvflare.lighter.provision", "-p", "project.yml", "-w", "kits"]
    subprocess.run(command, cwd=folder, check=True, timeout=120)
    kits = folder / "kits" / "compare" / "prod_00"
    for name in (SERVER, *sites):
        _configure(kits / name / "local", folder / "storage", classes)
    return kits


def _configure(local: Path, storage: Path, classes: Sequence[type]) -> None:
    """Allow the job's classes, and keep the server's storage out of the folder that all installations share."""
    defaults = (local / "resources.json.default").read_text().replace('"/tmp/nvflare/', f'"{storage}/')
    resources = json.loads(defaults) | allowed_classes(*classes)
    (local / "resources.json").write_text(json.dumps(resources))


def deploy(folder: Path, job: FedJob, count: int, classes: Sequence[type], site_variables: Sequence[str] = ()) -> None:
    """Run a job at `count` sites, until the benchmark stops this process.

    `classes` are those that the job adds to FLARE's own. `site_variables` have the form NAME=VALUE.
    """
    sites = [f"site-{number}" for number in range(1, count + 1)]
    (port,) = free_ports(1)
    kits = provision(folder, port, sites, classes)
    job.to_server({"server": {"task_request_interval": POLL_SECONDS}})
    job.export_job(str(folder / "jobs"))

    with services.deployment({"FL_LOG_LEVEL": "WARNING"}) as started:
        started.start(str(kits / SERVER / "startup" / "sub_start.sh"), "--once")
        services.wait_for(started, lambda: answers(port), "the server")
        for site in sites:
            started.start("env", *site_variables, str(kits / site / "startup" / "sub_start.sh"), "--once")
        session = new_secure_session(ADMIN, str(kits / ADMIN), timeout=120)
        # A job that is submitted earlier would wait for the scheduler's next attempt.
        services.wait_for(started, lambda: len(session.get_connected_client_list()) == count, "the sites")
        session.submit_job(str(folder / "jobs" / job.name))
        session.close()
