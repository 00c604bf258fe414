"""Whatever happens to a federation can be told: the CRD's schema takes every status that the operator makes."""

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given, settings
from jsonschema import Draft202012Validator

from metisfl.api import FederationDocument, FederationState, PrivacyDocument
from metisfl.spec import Federation
from metisfl.spec.status import FederationStatus
from metisfl_driver.cluster.crd import schema
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.reconcile.status import status_manifest, status_of
from metisfl_operator.resources.metadata import Owner
from tests.support.operator_situations import NOW, situations

STATUS = Draft202012Validator(schema()["properties"]["status"])


def problems(situation: Situation) -> list[str]:
    """What the schema has against the status of a situation, once it is merged into an object without one."""
    patch = status_manifest(situation.owner, status_of(situation))["status"]
    return [error.message for error in STATUS.iter_errors(merged(patch))]


def merged(patch: Any) -> Any:
    """By RFC 7386: null removes a key."""
    if not isinstance(patch, dict):
        return patch
    return {key: merged(value) for key, value in patch.items() if value is not None}


@pytest.mark.extended
@settings(max_examples=200, deadline=None)
@given(situations())
def test_every_status_fits_the_schema(situation: Situation) -> None:
    assert problems(situation) == []


@pytest.mark.parametrize("part", ["metrics", "conditions"])
def test_the_schema_is_held_to(part: str) -> None:
    """The judge above does judge."""
    assert list(STATUS.iter_errors({part: None}))


def test_a_long_story_is_cut(federation: Callable[..., Federation], owner: Owner) -> None:
    """A learner's stack trace may be longer than a condition."""
    document = FederationDocument(
        name="demo", uid="u-1", incarnation=1, state=FederationState.FAILED, message="x" * 40_000, max_rounds=1
    )
    situation = Situation(
        owner, federation(), Lifecycle.FINISHED, Observed({}, document=document), 0, FederationStatus(), NOW
    )
    assert problems(situation) == []


def test_spent_privacy_is_in_the_status(federation: Callable[..., Federation], owner: Owner) -> None:
    privacy = PrivacyDocument(unit="Example", epsilon=1.25, budget=3, delta=1e-5)
    document = FederationDocument(
        name="demo", uid="u-1", incarnation=1, state=FederationState.TRAINING, max_rounds=1, privacy=privacy
    )
    situation = Situation(
        owner, federation(), Lifecycle.RUNNING, Observed({}, document=document), 0, FederationStatus(), NOW
    )
    assert status_manifest(owner, status_of(situation))["status"]["privacy"] == {
        "epsilon": "1.25",
        "incomplete": None,
        "scope": None,
    }
    assert problems(situation) == []
