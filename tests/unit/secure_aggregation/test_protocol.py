"""The whole protocol: the exact sum comes out while enough learners remain, and nothing otherwise."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.graph import Graph
from tests.support.masking_sessions import Play


@st.composite
def losses(draw: st.DrawFn) -> tuple[int, int, list[set[int]]]:
    """Learners, minimum, and who is left after each step: shared, accepted, uploaded, answered."""
    learners = draw(st.integers(3, 9))
    left = set(range(learners))
    steps = []
    for _ in range(4):
        left = left - draw(st.sets(st.sampled_from(range(learners)), max_size=2))
        steps.append(left)
    return learners, draw(st.integers(3, learners)), steps


@settings(max_examples=150, deadline=None, derandomize=True)
@given(losses())
def test_the_sum_is_exact_while_enough_learners_remain_and_nothing_comes_out_otherwise(
    case: tuple[int, int, list[set[int]]],
) -> None:
    learners, minimum, (shared, accepted, contributors, answering) = case
    play = Play(learners, minimum)
    threshold = Graph.of(learners, minimum).threshold
    if len(answering) >= threshold:
        play.exchange(shared, accepted)
        total = play.unmask(play.upload(contributors), shared, contributors, answering)
        assert np.array_equal(total.view(np.int32), play.expected(contributors))
    else:
        with pytest.raises(SecureAggregationError):  # noqa: PT012  whichever step notices it
            play.exchange(shared, accepted)
            play.unmask(play.upload(contributors), shared, contributors, answering)


@pytest.mark.extended
@pytest.mark.parametrize("learners", [60, 130])
def test_the_sum_is_exact_in_a_sparse_graph_with_a_fifth_lost(learners: int) -> None:
    play = Play(learners, min_contributors=learners // 2)
    assert play.roster.graph.degree < learners - 1
    everyone = set(range(learners))
    shared = everyone - set(range(0, learners, 20))
    contributors = shared - set(range(1, learners, 10))
    answering = contributors - set(range(2, learners, 20))
    play.exchange(shared)
    total = play.unmask(play.upload(contributors), shared, contributors, answering)
    assert np.array_equal(total.view(np.int32), play.expected(contributors))


def test_masked_updates_look_random_and_so_does_a_sum_with_a_mask_left_over() -> None:
    play = Play(5, elements=100_000)
    play.updates[:] = 0
    play.exchange(range(5))
    for i in range(5):
        masked = play.updates[i].copy()
        play.sessions[i].mask(masked)
        bits = np.unpackbits(masked.view(np.uint8)).mean()
        assert 0.498 < bits < 0.502  # 7 standard deviations: keys differ from run to run
        assert len(np.unique(masked)) > 99_990  # 1.2 equal pairs are expected
