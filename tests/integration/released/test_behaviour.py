"""Ordinary jobs show programs the same as with the last release, and its example policies allow nothing new."""

import os

import pytest

from tests.integration.released.archives import stored_json
from tests.integration.released.behaviour.differences import differences_between
from tests.integration.released.behaviour.observing import example_policies, observe
from tests.integration.released.intended_changes import assert_intended
from tests.integration.released.release import LAST


@pytest.mark.timeout(1800)
def test_only_the_intended_changes_differ_from_the_last_release(release_of, tmp_path):
    release_of(LAST)  # This skips the test without the history, which has the policies.
    before, policies = stored_json(LAST, "behaviour.json"), example_policies(LAST)
    now = observe(tmp_path / "now", os.environ, policies)
    assert len(policies) > 3
    assert before["metisfl run federation.yaml --output trained --json"]["json"]["complete"]
    assert {"InvalidSpec", "MaxRoundsReached"} <= set(before["reasons of conditions"])
    assert "odds/score" in before["policy with only analyses, analyses with masks"]["sends"]
    assert_intended(differences_between(before, now))


def named(*names):
    return [{"name": name} for name in names]


@pytest.mark.parametrize(
    ("before", "now", "expected"),
    [
        ({"a": 1}, {"new": 0, "a": 1}, None),
        ({"a": 0.5, "seconds": 1.0}, {"a": 0.500001, "seconds": 2.0}, None),
        ({"a": named("x")}, {"a": named("x", "y")}, None),
        ({"a": 1}, {}, ".a is missing"),
        ({"a": 1}, {"a": None}, ".a was 1, and is now null"),
        ({"a": 1}, {"a": 1.0}, ".a was 1, and is now 1.0"),
        ({"a": [{"time": 7.0}]}, {"a": [{"time": 8.0}]}, ".a[0].time was 7.0, and is now 8.0"),
        ({"seconds": 1}, {"seconds": "1"}, '.seconds was 1, and is now "1"'),
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}, 'the order of the keys was ["a", "b"], and is now ["b", "a"]'),
        ({"a": named("x")}, {"a": named("y", "x")}, 'the order of .a was ["x"], and is now ["y", "x"]'),
        ({"a": named("x", "y")}, {"a": named("x")}, ".a[y] is missing"),
        ({"a": [1]}, {"a": [1, 2]}, "the length of .a was 1, and is now 2"),
        ({"sends": ["x"]}, {"sends": ["x", "y"]}, "the site now also sends y"),
        ({"sends": ["x"]}, {"sends": []}, "the site no longer sends x"),
    ],
)
def test_additions_are_allowed_and_changes_are_differences(before, now, expected):
    assert differences_between({"job": before}, {"job": now}) == ([f"job: {expected}"] if expected else [])
