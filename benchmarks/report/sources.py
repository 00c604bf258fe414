"""Says for which commit, on which day and on which machine each result was measured."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.compare.plan import PARTS, SYSTEMS
from benchmarks.compare.training import records
from benchmarks.compare.training.cases import package_of
from benchmarks.large.cases import CASES, record_name
from benchmarks.report import words
from benchmarks.report.comparisons import Comparison
from benchmarks.suite import plan
from benchmarks.suite.records import read

_PEERS = {"metisfl_cpp": "metisfl", "flower": "flwr", "nvflare": "nvflare", "pfl": "pfl"}
"""The package that has the version of each other system."""


class _Source(NamedTuple):
    day: str
    commit: str
    machine: str


class _Result(NamedTuple):
    source: _Source
    label: str
    peers: tuple[str, ...] = ()
    """The other systems in it, with their versions."""


def describe(results: Path) -> str:
    """A sentence if all results have the same source. Otherwise, a table with a row for each, the newest first."""
    found = [*_of_training(results), *_of_suite(results), *_of_comparisons(results)]
    sources = sorted({result.source for result in found}, reverse=True)
    if len(sources) == 1:
        (source,) = sources
        peers = dict.fromkeys(peer for result in found for peer in result.peers)
        others = f" The other systems were {', '.join(peers)}." if peers else ""
        return f"The records are from commit {source.commit}, on {source.day}. The machine: {source.machine}.{others}"
    rows = []
    for source in sources:
        labels = dict.fromkeys(result.label for result in found if result.source == source)
        rows.append([", ".join(labels), *source])
    return words.table(["Results", "Day", "Commit", "Machine"], rows, left=4) if rows else words.NOT_MEASURED


def _of_training(results: Path) -> Iterator[_Result]:
    """One result for each source, which names the systems with their versions."""
    names: dict[_Source, set[str]] = defaultdict(set)
    for run in records.read(results):
        package = _PEERS.get(package_of(run.system), "metisfl-operator")
        names[_source(run.day, run.commit, run.machine)].add(f"{package} {run.versions[package]}")
    for source, systems in names.items():
        peers = tuple(name for name in sorted(systems) if not name.startswith("metisfl-operator"))
        yield _Result(source, f"`compare-training` ({', '.join(sorted(systems))})", peers)


def _of_suite(results: Path) -> Iterator[_Result]:
    labels = {measurement.name: f"`bench {measurement.arguments[0]}`" for measurement in plan.measurements()}
    labels |= {plan.MANY_CLIENTS: "`experiments.simulators`", plan.SCALING: "`experiments.scaling`"}
    labels |= {record_name(case): "`large`" for case in CASES}
    for name, label in labels.items():
        record = read(results, name)
        if record and record.result:
            yield _Result(_source(record.day, record.commit, record.result["machine"]), label)


def _of_comparisons(results: Path) -> Iterator[_Result]:
    """Each run names the systems whose figures are shown, which are those that no newer run has measured."""
    for part in PARTS:
        shown: set[tuple[Any, ...]] = set()
        for run in Comparison.read(results, part).runs:
            systems = {system for system, *_ in run.measured - shown}
            shown |= run.measured
            names = {system: _with_version(system, run.versions) for system in SYSTEMS if system in systems}
            label = f"`compare-{part}` ({', '.join(names.values())})"
            peers = tuple(name for system, name in names.items() if system in _PEERS)
            yield _Result(_source(run.day, run.commit, run.machine), label, peers)


def _with_version(system: str, versions: Mapping[str, Mapping[str, str | None]]) -> str:
    if system not in _PEERS:
        return SYSTEMS[system]
    return f"{_PEERS[system]} {versions[system][_PEERS[system]]}"


def _source(day: str, commit: str | None, machine: Mapping[str, Any]) -> _Source:
    hardware = f"{machine['cpu']}, {machine['cores']} cores, {machine['memory_gib']} GiB"
    return _Source(day, commit or "unknown", f"{hardware}, Linux {machine['kernel']}, Python {machine['python']}")
