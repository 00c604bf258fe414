"""Runs the plan: each size with one system after the other, so that what the machine does else is shared fairly."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import numpy as np

import metisfl
from benchmarks.compare.children import CompareError
from benchmarks.compare.environments import NoInterpreterError, measure, python_of, versions
from benchmarks.compare.plan import AGGREGATIONS, RULES, STRESS, SYSTEMS, Setup
from benchmarks.compare.results import Results, read_runs, write_runs
from benchmarks.compare.work import Work
from metisfl_bench.machine import machine

PACKAGES = {
    "metisfl": ("metisfl-operator", "grpcio", "numba", "numpy"),
    "metisfl_cpp": ("metisfl", "grpcio", "protobuf"),
    "flower": ("flwr", "numpy"),
    "nvflare": ("nvflare", "grpcio", "numpy"),
}


class Comparison:
    """Raises CompareError when the installation of a system fails, or one was given other arrays than the rest.
    Whatever cannot be measured at one size, or on this machine, is written down as skipped, with the reason."""

    def __init__(self, systems: Sequence[str], command: str, tell: Callable[[str], None]) -> None:
        self._tell = tell
        self._command = command
        self._systems = systems
        self._pythons: dict[str, Path] = {}
        self._missing: dict[str, str] = {}
        """Why a system has no interpreter."""
        for system in systems:
            try:
                self._pythons[system] = python_of(system, tell)
            except NoInterpreterError as error:
                self._missing[system] = str(error)

    def aggregate(self, works: Sequence[Work], path: Path) -> Results:
        results = self._run("aggregate", AGGREGATIONS, works, path)
        for work in works:
            inputs = {result["inputs_crc32"] for result in results.results if _is_of(result, work)}
            if len(inputs) > 1:
                raise CompareError(f"the systems were not given the same arrays at {work.name}, {work.layout}")
        return results

    def rules(self, works: Sequence[Work], path: Path) -> Results:
        results = self._run("rules", RULES, works, path)
        for rule, first, other in _pairs(results):
            if not np.allclose(first["sample"], other["sample"], rtol=0, atol=1e-6):
                raise CompareError(f"{rule} of {SYSTEMS[other['system']]} computes something else")
        return results

    def stress(self, works: Sequence[Work], path: Path) -> Results:
        return self._run("stress", STRESS, works, path)

    def _run(self, mode: str, setups: Sequence[Setup], works: Sequence[Work], path: Path) -> Results:
        found = {system: versions(python, *PACKAGES[system]) for system, python in self._pythons.items()}
        if "metisfl" in found:
            # The metadata of an editable installation can be older than the checkout.
            found["metisfl"]["metisfl-operator"] = metisfl.__version__
        about = machine()
        results = Results(f"compare-{mode}", self._command, {k: v for k, v in about.items() if k != "versions"}, found)
        earlier = read_runs(path)
        for work in works:
            for setup in setups:
                if setup.system in self._systems:
                    self._one(mode, setup, work, results)
            write_runs(path, [results, *earlier])
        self._tell(f"wrote {path.name}")
        return results

    def _one(self, mode: str, setup: Setup, work: Work, results: Results) -> None:
        what = ", ".join(filter(None, [f"{mode} {work.name}", work.layout, SYSTEMS[setup.system], setup.words]))
        self._tell(what)
        about: dict[str, Any] = {
            "system": setup.system,
            "setup": setup.words,
            "learners": work.learners,
            "parameters": work.parameters,
            "layout": work.layout,
            "model_bytes": work.model_bytes,
        }
        try:
            measured = self._measured(mode, setup, work)
        except CompareError as error:
            self._tell(f"  skipped: {error}")
            results.skipped.append({**about, "reason": str(error)})
            return
        for result in measured:
            results.results.append({**about, "repetitions": len(result["seconds"]), **result})
            self._tell(f"  {result.get('path', setup.words)}: median {result['seconds_median']:.4g} s")

    def _measured(self, mode: str, setup: Setup, work: Work) -> list[dict[str, Any]]:
        """Raises CompareError."""
        if setup.system in self._missing:
            raise CompareError(self._missing[setup.system])
        if setup.most_learners is not None and work.learners > setup.most_learners:
            raise CompareError(f"processes for each of {work.learners} learners are too many for this machine")
        if setup.most_bytes is not None and work.learners * work.model_bytes > setup.most_bytes:
            raise CompareError(f"its copies of {work.learners} models are not expected to fit into memory")
        return measure(self._pythons[setup.system], mode, setup, work)


def _pairs(results: Results) -> Iterator[tuple[str, dict[str, Any], dict[str, Any]]]:
    """Each rule of this project with the same rule of another system."""
    own = {result["path"]: result for result in results.results if result["system"] == "metisfl"}
    for result in results.results:
        if result["system"] != "metisfl" and result["path"] in own:
            yield result["path"], own[result["path"]], result


def _is_of(result: dict[str, Any], work: Work) -> bool:
    return all(result[name] == getattr(work, name) for name in ("learners", "parameters", "layout"))
