"""Whom and what the warnings of statistics and analyses name."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from metisfl.api.warnings import WarningReason
from metisfl.federation.sources import Sources
from metisfl.spec import parse_federation
from metisfl.tables.private_statistics import NoisyMeans
from metisfl_controller.conductor.tables.analyses import Analyses
from metisfl_controller.conductor.tables.private_statistics import PrivateStatistics
from metisfl_controller.conductor.tables.statistics import Statistics
from metisfl_controller.conductor.tables.sums.host import Services
from metisfl_controller.state.registry import Registry
from metisfl_controller.state.statistics import StoredSum
from tests.support.in_process import federation

TABLE = {"columns": [{"name": "age", "min": "0", "max": "100"}]}
ANALYSES = [{"name": "baseline", "type": "Table"}]
COLUMNS = [SimpleNamespace(name=f"x{number}", learners=1, too_few_rows=True) for number in range(12)]
PODS, EXTERNAL = {"name": "pod", "replicas": 2}, {"name": "far", "external": True, "maxLearners": 3}


def spec_of(**fields):
    return parse_federation(federation(2, 1, **{"table": TABLE, **fields})).spec


def services_of(spec):
    connections = Mock(registry=Registry(Sources.on_one_machine(spec), lease_seconds=20))
    services = Services(*(Mock() for _ in Services._fields))
    return services._replace(plan=lambda: Mock(on_request=False, min_contributors=None), connections=connections)


def warned(warnings):
    return "".join(call.args[1] for call in warnings.add.call_args_list)


@pytest.mark.parametrize(
    ("contributors", "left", "refused", "earlier", "named"),
    [
        ("pod-0 pod-1 far-2", "", "", "", ""),
        ("pod-0 pod-1", "", "", "", "far-0"),
        ("pod-0 far-2", "", "", "", "pod-1"),
        ("pod-0 far-1 far-2", "", "", "", "pod-1"),
        ("pod-0 pod-1 far-2", "far-1", "", "", "far-1"),
        ("pod-0 pod-1 far-2", "", "far-1", "", "far-1"),
        ("pod-0 pod-1 far-2", "", "", "far-1", "far-1"),
    ],
    ids=["nobody", "external", "pod", "pod-beside-more-external", "left", "refused", "lost-before-a-restart"],
)
def test_absent_learners_are_counted_in_each_group_and_without_evaluators(contributors, left, refused, earlier, named):
    spec = spec_of(learnerGroups=[PODS, EXTERNAL, {"name": "judge", "replicas": 1, "role": "Evaluator"}])
    services = services_of(spec)
    registry, statistics = services.connections.registry, Statistics(spec.table, services, None)
    registry.join("judge", 0, "", 0)
    if left:
        registry.end(registry.join("far", 1, "", 0))
    if refused:
        registry.refusals[refused] = "its release is too old"
    statistics.rounds.sums["first"] = StoredSum(frozenset(f"{contributors} {earlier}".split()))
    statistics._warn_of_absent(WarningReason.STATISTICS_INCOMPLETE, "statistics", set(contributors.split()))
    expected = f"the statistics do not include 1 learner, late, lost or refusing: {named}" if named else ""
    assert warned(services.warnings).partition(";")[0] == expected


def test_analyses_say_how_many_learners_and_groups_they_do_not_name():
    groups = [{"name": f"g{number}", "replicas": 2} for number in range(12)]
    spec = spec_of(learner={"parameters": {"data": "a.csv"}}, learnerGroups=groups, analyses=ANALYSES)
    services = services_of(spec)
    analyses = Analyses(spec, services)
    analyses._warn_of_absent(WarningReason.ANALYSES_INCOMPLETE, "analyses", {"g0-0"})
    assert " and 13 more; set selection" in warned(services.warnings)
    assert "g8, g9 and 2 more)" in analyses._repeated_rows


def test_statistics_say_how_many_columns_they_do_not_name():
    services = services_of(spec := spec_of())
    Statistics(spec.table, services, None)._warn_of_left_out(Mock(columns=COLUMNS, learners=2), ignored=[])
    assert warned(services.warnings).endswith("'x8', 'x9' and 2 more")


async def test_private_statistics_say_how_many_columns_they_do_not_name(monkeypatch):
    monkeypatch.setattr(NoisyMeans, "of", lambda *_: Mock(document=lambda *_: Mock(columns=COLUMNS)))
    spec = spec_of(table=TABLE | {"statistics": "Private"}, privacy={"differentialPrivacy": {"epsilon": "3"}})
    warnings = Mock()
    await PrivateStatistics(spec, AsyncMock(), Mock(earlier_uids=()), warnings).collect(AsyncMock())
    assert "'x8', 'x9' and 2 more;" in warned(warnings)
