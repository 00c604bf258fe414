"""Population files, traces, and which specs can be simulated."""

import io
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from rich.console import Console

from metisfl.spec import Federation, parse_federation
from metisfl_simulation import support
from metisfl_simulation.errors import InputError
from metisfl_simulation.messages import Status
from metisfl_simulation.population.clients import DAY, Clients
from metisfl_simulation.population.file import parse_population, read_population
from metisfl_simulation.population.pool import Pool
from metisfl_simulation.population.traces import read_trace
from metisfl_simulation.progress import SimulationProgress
from metisfl_simulation.scenario import Scenario


def federation(**spec: Any) -> Federation:
    groups = [{"name": "a", "replicas": 7}, {"name": "b", "replicas": 3}]
    spec = {"learner": {"entrypoint": "m:C"}, "learnerGroups": groups, **spec}
    return parse_federation(
        {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "test"}, "spec": spec}
    )


def scenario(document: dict[str, Any], folder: Path = Path(), **spec: Any) -> Scenario:
    population, found = parse_population(document), federation(**spec)
    return Scenario(found, population, Clients.of(population, found.spec, folder))


def test_clients_follow_their_distributions_and_keep_their_values_when_other_fields_change() -> None:
    group = {"name": "b", "clients": 100_000, "batchSeconds": {"median": "0.1", "sigma": 2}}
    clients = scenario({"groups": [group]}).clients
    logarithms = np.log(clients.batch_seconds[7:])
    assert (logarithms.mean(), logarithms.std()) == pytest.approx((np.log(0.1), 2), abs=0.03)
    assert [clients.name(k) for k in (0, 6, 7, 100_006)] == ["a-0", "a-6", "b-0", "b-99999"]
    other = scenario({"groups": [group | {"bytesPerSecond": {"median": 5, "sigma": 1}}]}).clients
    np.testing.assert_array_equal(other.batch_seconds, clients.batch_seconds)
    assert other.digest != clients.digest


def test_the_controller_plans_for_the_connected_clients_and_the_data_is_divided_among_all() -> None:
    found = scenario({"maxConnected": 100, "groups": [{"name": "a", "clients": 1_000_000}]})
    assert [group.size for group in found.connected.spec.learner_groups] == [99, 1]
    assert (found.partitions.count, found.partitions.index("b", 2)) == (1_000_003, 1_000_002)


def test_the_pool_hands_out_exactly_the_available_clients() -> None:
    clients = scenario({"groups": [{"name": "a", "clients": 2000, "availablePercent": 25}]}).clients
    pool = Pool(clients, np.random.default_rng(0))
    for now in (0.0, 0.1 * DAY, 0.9 * DAY, 3.3 * DAY):
        taken = list(iter(lambda now=now: pool.take(now), None))
        available = (now / 3600 - clients.available_from_hour) % 24 < 0.24 * clients.available_percent
        assert sorted(taken) == np.flatnonzero(available).tolist() != taken
        for client in taken:
            pool.put(client)


def test_every_client_is_equally_likely_to_connect() -> None:
    pool, times = Pool(scenario({}).clients, np.random.default_rng(0)), np.zeros((10, 10))
    previous = 0
    for _ in range(20_000):
        client = pool.take(0.0)
        times[previous, client] += 1
        pool.put(previous := client)
    assert 140 < times.min() < times.max() < 260


TRACE = "client,batchSeconds,bytesPerSecond\nMüller,0.5,2000\nb,1.25,1e6\n"


@pytest.mark.parametrize(
    "content",
    [
        TRACE.encode(),
        TRACE.encode("utf-8-sig"),
        TRACE.encode("cp1252"),
        TRACE.replace(",", "\t").replace("\n", "\r\n").encode("utf-16"),
        ("sep=;\n" + TRACE.replace(",", ";").replace(".", ",") + ";;\n").encode(),
        ("\n" + TRACE.replace(",", ", ").replace("batchSeconds", '"Batch seconds"').rstrip()).encode(),
    ],
)
def test_traces_as_people_save_them(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "t.csv").write_bytes(content)
    clients = scenario({"groups": [{"name": "a", "trace": "t.csv"}]}, tmp_path).clients
    assert clients.sizes == {"a": 2, "b": 3}
    assert (list(clients.batch_seconds[:2]), list(clients.bytes_per_second[:2])) == ([0.5, 1.25], [2000, 1e6])


def test_a_client_may_have_the_name_of_a_statistic(tmp_path: Path) -> None:
    (tmp_path / "t.csv").write_text("client,batchSeconds,bytesPerSecond\nAda,1,2\nBo,4,7\nMax,2,5\nphone max,3,1\n")
    assert read_trace(tmp_path / "t.csv")["batchSeconds"].tolist() == [1, 4, 2, 3]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "it is empty"),
        ("batchSeconds\n1\n", "column bytesPerSecond is missing; the first line has 'batchSeconds'"),
        ("batchSeconds,bytesPerSecond\n", "no rows"),
        ("batchSeconds,bytesPerSecond,lostPercnt\n1,1,1\n", "did you mean lostPercent"),
        ("batchSeconds,bytesPerSecond,batchSeconds\n1,1,1\n", "two columns batchSeconds"),
        ("batchSeconds,bytesPerSecond\n1,1\n\n0,5,1\n", "row 4 has 3 cells"),
        ("batchSeconds,bytesPerSecond\nnan,1\n", "row 2: batchSeconds is 'nan'; it must be a number above 0"),
        ("batchSeconds,bytesPerSecond\n1,\n", "row 2: bytesPerSecond is ''"),
        ('batchSeconds,bytesPerSecond\n1,"1,000"\n', "without a separator for thousands"),
        ("client,batchSeconds,bytesPerSecond\na,1,2\nTotal (n=1),1,2\nb,1,2\n", "row 3 seems to be a total"),
        ("client,batchSeconds,bytesPerSecond\nMax,1,2\nb,2,5\nPhones total,3,7\nc,1,2\n", "row 4 seems to be a total"),
        ("client,batchSeconds,bytesPerSecond\na,1,2\nb,2,5\nMean,1.5,\n", "row 4 seems to be a total"),
        ("batchSeconds,bytesPerSecond\n" + "1,2\n" * 9 + "9,18\n", "row 11 seems to be a total"),
        ("batchSeconds;bytesPerSecond\n0,5;9.071\n", "without a separator for thousands"),
    ],
)
def test_mistakes_in_a_trace_are_named(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "t.csv").write_text(text)
    with pytest.raises(InputError, match=f"t.csv: .*{message}"):
        read_trace(tmp_path / "t.csv")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "has one YAML mapping"),
        ("groups: [", "p.yaml: .*line"),
        ("maxConected: 5", "did you mean 'maxConnected'"),
        ("groups: [{name: a, batchSeconds: fast}]", r"groups\[0\].batchSeconds"),
        ("groups: [{name: a, lostPercent: 101}]", r"groups\[0\].lostPercent"),
        ("groups: [{name: a}, {name: a}]", "same name"),
        ("groups: [{name: a, trace: t.csv, batchSeconds: 1}]", "remove these fields, or trace"),
        ("groups: [{name: c}]", "group 'c', but the learner groups that train are a, b"),
        ("groups: [{name: a, trace: missing.csv}]", "missing.csv: cannot be read"),
        ("groups: [{name: a, clients: 3, trace: t.csv}]", "has 2 clients, but group 'a' needs 3"),
    ],
)
def test_mistakes_in_a_population_are_named(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "t.csv").write_text(TRACE)
    (tmp_path / "p.yaml").write_text(text)
    with pytest.raises(InputError, match=message):
        Clients.of(read_population(tmp_path / "p.yaml"), federation().spec, tmp_path)


FOUR = {"groups": [{"name": "a", "clients": 1}]}
HIDING_LEARNERS = {
    "privacy": {"differentialPrivacy": {"unit": "Learner", "epsilon": "3"}},
    "selection": {"type": "Poisson", "poisson": {"probability": "0.5"}},
    "aggregation": {"weighting": "Participants"},
}


@pytest.mark.parametrize(
    ("population", "spec", "message"),
    [
        ({"groups": [{"name": name, "clients": 0} for name in "ab"]}, {}, "no clients"),
        (FOUR, {"aggregation": {"rule": "Krum"}}, "the population has 4 clients: .*Krum and MultiKrum need"),
        (FOUR, {"selection": {"minLearners": 5}}, "has 4 clients, but spec.selection needs 5"),
        (
            {"maxConnected": 2},
            {"selection": {"type": "RoundRobin", "roundRobin": {"learners": 3}}},
            "maxConnected is 2",
        ),
        (
            {"groups": [{"name": "a", "clients": 50}]},
            {"learner": {"entrypoint": "m:C", "partitions": 20}},
            "partitions is 20, but the population has 53",
        ),
        ({}, {"privacy": {"secureAggregation": {"type": "Ckks"}}}, "secureAggregation.type cannot be simulated"),
        ({}, {"privacy": {"secureAggregation": {"clippingRange": "1"}}}, "clippingRange cannot be simulated"),
        ({}, {"topology": {"type": "Swarm"}}, "spec.topology cannot be simulated: clients neither encrypt nor merge"),
        ({}, {"learnerGroups": [{"name": "a", "aggregator": {"learners": 2}}]}, "learnerGroups.aggregator cannot"),
        ({"maxConnected": 9}, HIDING_LEARNERS, "draws from all 10 clients, but maxConnected is 9"),
        ({}, {"termination": {"maxActiveSeconds": 5}}, "set maxDurationSeconds instead"),
        ({}, {"transport": {"compression": {"type": "Zstd"}}}, "spec.transport.compression cannot"),
    ],
)
def test_what_cannot_be_simulated_is_refused(population: dict[str, Any], spec: dict[str, Any], message: str) -> None:
    with pytest.raises(InputError, match=message):
        scenario(population, **spec)


def test_statistics_are_simulated_unless_nothing_is_trained() -> None:
    table = {"columns": [{"name": "age"}], "scaling": "None"}
    (refusal,) = support.refusals(federation(table=table | {"statistics": "Only"}).spec)
    assert refusal.startswith("spec.table.statistics cannot be simulated")
    assert support.refusals(federation(table=table).spec) == []


def test_a_field_without_a_decision_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    spec = federation(training={"proximalMu": "1"}, controller={"image": "mine"}, suspend=True).spec
    assert support.refusals(spec) == []
    monkeypatch.setattr(support, "ROWS", [row for row in support.ROWS if row.path != "training.proximalMu"])
    assert support.refusals(spec) == ["spec.training.proximalMu cannot be simulated: remove it, or use `metisfl run`"]


def test_a_terminal_shows_the_round_of_the_scenario_in_a_bar(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    terminal = io.StringIO()
    progress = SimulationProgress(Console(file=terminal, force_terminal=True, width=120), quiet=False)
    progress.open(scenario({}, termination={"maxRounds": 7}), "out")
    progress.update(Status("training [3 clients]", rounds=2, simulated_seconds=5))
    progress.close()
    assert "round 3/7: training [3 clients]" in terminal.getvalue()
