"""Which runs have not trained as they were asked to."""

import pytest

from metisfl.api import WarningDocument
from metisfl.spec import FederationSpec
from metisfl_controller.conductor.monitoring.final_version.training_faults import always_failed, never_changed
from metisfl_controller.rounds.plan import Plan

OTHERS = {"site-1": 4, "site-2": 4}


def spec_of(**fields):
    groups = [{"name": "site", "replicas": 3}]
    return FederationSpec.model_validate({"learner": {"entrypoint": "a:B"}, "learnerGroups": groups, **fields})


def warning(reason="TaskFailed", learner="site-0", rounds=4, message="nan in 'w'"):
    return WarningDocument(reason=reason, learner=learner, message=message, rounds=rounds, last_round=rounds)


def failed(warnings, contributions=OTHERS, departed=frozenset(), **fields):
    spec = spec_of(**fields)
    return always_failed(spec, Plan.of(spec, departed=departed), warnings, contributions)


@pytest.mark.parametrize("reason", ["TaskFailed", "UpdateRefused"])
@pytest.mark.parametrize("fields", [{}, {"protocol": {"type": "Asynchronous"}}, {"selection": {"minLearners": 3}}])
def test_a_learner_that_has_only_failed_is_named_with_its_error(reason, fields):
    assert "(site-0: nan in 'w')" in failed([warning(reason)], **fields)
    assert not failed([warning(reason)], OTHERS | {"site-0": 1}, **fields)


@pytest.mark.parametrize(
    "fields",
    [
        {"protocol": {"synchronous": {"quorumPercent": 99}}},
        {"protocol": {"type": "SemiSynchronous", "semiSynchronous": {"quorumPercent": 50}}},
        {"protocol": {"synchronous": {"overSelect": 1}}},
        {"selection": {"minLearners": 2}},
        {"selection": {"type": "RoundRobin", "roundRobin": {"learners": 2}}},
        {"aggregation": {"rule": "Median"}},
        {"security": {"revoked": ["site-0"]}},
        {"departed": frozenset({"site-0"})},
    ],
)
def test_a_run_that_does_not_need_the_learner_has_no_fault(fields):
    assert not failed([warning()], **fields)


@pytest.mark.parametrize(
    "event",
    [
        warning("NeverContributed"),
        warning(rounds=0),
        warning(learner=""),
        warning(learner="site-3"),
        warning(learner="site-1/ward-0"),
        warning("TaskRefused"),
    ],
    ids=["absent", "initial model", "secret", "removed", "has contributed to its group", "refusal"],
)
def test_other_events_are_no_failed_training(event):
    assert not failed([event])


def test_a_learner_that_is_too_slow_for_asynchronous_training_has_not_failed():
    protocol = {"type": "Asynchronous", "asynchronous": {"maxStaleness": 1}}
    assert not failed([warning("UpdateRefused")], protocol=protocol)


@pytest.mark.parametrize(
    ("warnings", "expected"),
    [
        ([warning("ModelUnchanged", "")], True),
        ([warning("ModelUnchanged", "", rounds=3)], False),
        ([warning("ModelUnchanged", "site-1/group")], False),
        ([warning("NoStepTaken", "site-1"), warning("NoStepTaken", "site-2")], True),
        ([warning("NoStepTaken", "site-1"), warning("NoStepTaken", "site-2", rounds=3)], False),
        ([warning("NoStepTaken", "site-1")], False),
    ],
)
def test_one_step_of_one_learner_changes_the_model(warnings, expected):
    assert bool(never_changed(spec_of(), 4, warnings, OTHERS)) == expected
