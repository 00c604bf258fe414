"""Starts a release's programs by their documented commands and variables, without the time for imports."""

import gc
import json
import multiprocessing
import os
import re
import runpy
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from importlib import import_module
from importlib.util import find_spec
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any

import httpx

from tests.integration.released.behaviour.studies import SITES
from tests.support.waiting import HANG_SECONDS, eventually

_NOT_PRELOADED = re.compile(r"__main__|ckks|learner\.(examples|image|script|adapters\.(?!sklearn|statistics))")
"""The modules that run a program, or import libraries that the jobs do not need."""


def preload() -> None:
    """Import once what each fork would import. This only saves time."""
    for package in ("metisfl", "metisfl_analyses", "metisfl_controller", "metisfl_learner"):
        folder = Path(find_spec(package).origin).parent
        for file in sorted(folder.rglob("*.py")):
            name = ".".join(file.relative_to(folder.parent).with_suffix("").parts).removesuffix(".__init__")
            if not _NOT_PRELOADED.search(name):
                with suppress(ImportError):
                    import_module(name)
    for name in ("cryptography.hazmat.backends.openssl", "pydantic.v1", "uvloop"):
        import_module(name)
    import_module("numba.core.registry").cpu_target.target_context.refresh()
    # A collection in a fork would copy the memory of all these objects.
    gc.freeze()


@contextmanager
def started(module: str, *arguments: str, output: Path, **variables: str) -> Iterator[BaseProcess]:
    """Run `python -m module` until the block ends. Its standard output is written to `output`."""

    def main() -> None:
        os.dup2(os.open(output, os.O_WRONLY | os.O_CREAT | os.O_TRUNC), 1)
        os.environ.update(variables)
        sys.argv[1:] = arguments
        runpy.run_module(module, run_name="__main__")

    process = multiprocessing.get_context("fork").Process(target=main)
    process.start()
    try:
        yield process
    finally:
        process.kill()
        process.join()


def exit_status(process: BaseProcess) -> int:
    process.join(HANG_SECONDS)
    assert process.exitcode is not None, "the process has not ended"
    return process.exitcode


def command(line: str) -> dict[str, Any]:
    """Run `metisfl`, and return its exit status and, with --json, what it prints."""
    output = Path("output.txt")
    with started("metisfl", *line.split(), output=output) as process:
        seen: dict[str, Any] = {"exit": exit_status(process)}
    if "--json" in line and seen["exit"] == 0:
        text = output.read_text()
        try:
            seen["json"] = json.loads(text)
        except ValueError:
            seen["json"] = [json.loads(each) for each in text.splitlines()]
    return seen


@dataclass(frozen=True)
class Study:
    """A controller whose site `a` has ended."""

    exit: int
    """The exit status of that site."""

    ledger: list[dict[str, Any]]
    address: str

    def get(self, path: str) -> httpx.Response:
        return httpx.get(f"http://{self.address}{path}", timeout=HANG_SECONDS, trust_env=False)


@contextmanager
def study(folder: Path, federation: dict[str, Any], policy: dict[str, Any]) -> Iterator[Study]:
    """Run a federation in a new folder, with sites that all have this policy."""
    folder.mkdir(parents=True)
    # A policy may forbid the federation to name the file, so each site does.
    groups = [{"name": site} for site in SITES]
    spec = federation["spec"] | {"learnerGroups": groups, "security": {"tls": {"mode": "Disabled"}}}
    (folder / "federation.json").write_text(json.dumps(federation | {"spec": spec}))
    (folder / "policy.json").write_text(
        json.dumps({"apiVersion": federation["apiVersion"], "kind": "SitePolicy", "spec": policy})
    )
    endpoints = folder / "endpoints.json"

    with ExitStack() as stack:

        def start(module: str, name: str, **settings: object) -> BaseProcess:
            settings |= {"STATE_DIR": folder / name, "LOG_LEVEL": "ERROR"}
            variables = {f"METISFL_{key}": str(value) for key, value in settings.items()}
            return stack.enter_context(started(module, output=folder / f"{name}.txt", **variables))

        controller = start(
            "metisfl_controller",
            "controller",
            FEDERATION_FILE=folder / "federation.json",
            ENDPOINT_FILE=endpoints,
            GRPC_ADDRESS="127.0.0.1:0",
            HTTP_ADDRESS="127.0.0.1:0",
        )
        eventually(lambda: endpoints.exists() or not controller.is_alive(), "the controller listens", pause=0.02)
        addresses = json.loads(endpoints.read_text())
        sites = [
            start(
                "metisfl_learner",
                site,
                CONTROLLER=addresses["grpc"],
                ENTRYPOINT=spec.get("learner", {}).get(
                    "entrypoint", "metisfl_learner.adapters.statistics:StatisticsLearner"
                ),
                LEARNER_GROUP=site,
                LEARNER_ORDINAL=0,
                PARAMETERS=json.dumps({"data": f"{site}.csv"}),
                POLICY=folder / "policy.json",
                BUDGET_DIR=folder / f"{site}-records",
                FIXED_SEEDS="true",
            )
            for site in SITES
        ]
        status = exit_status(sites[0])
        if status == 0:
            for site in sites:
                exit_status(site)
        ledger = [json.loads(line) for line in (folder / "a/ledger.jsonl").read_text().splitlines()]
        yield Study(status, ledger, addresses["http"])
