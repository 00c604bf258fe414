"""What would give away a single update is refused, and wrong messages never give a sum."""

import pickle

import numpy as np
import pytest

from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.learner_session import LearnerSession
from metisfl.secure_aggregation.masks import apply_masks
from metisfl.secure_aggregation.quantisation import Quantisation
from metisfl.secure_aggregation.roster import Roster
from metisfl.secure_aggregation.unmasking import Unmasking
from metisfl.secure_aggregation.weights import relative_weight
from tests.support.masking_sessions import Play

EVERYONE = frozenset(range(5))


@pytest.fixture
def play() -> Play:
    return Play(5)


def test_a_session_masks_one_vector_only(play: Play) -> None:
    play.exchange(EVERYONE)
    play.upload(EVERYONE)
    with pytest.raises(SecureAggregationError, match="masks one update"):
        play.sessions[0].mask(np.zeros(50, np.uint32))


def test_masks_are_gone_after_a_failed_attempt(play: Play) -> None:
    """Otherwise what went wrong half-way could be repeated with other values."""
    play.exchange(EVERYONE)
    values = play.updates[0].copy()
    values.flags.writeable = False
    with pytest.raises(ValueError, match="read-only"):
        play.sessions[0].mask(values)
    with pytest.raises(SecureAggregationError, match="masks one update"):
        play.sessions[0].mask(play.updates[0].copy())


@pytest.mark.parametrize(("examples", "largest"), [(0, 10), (10, 0)])
def test_an_update_without_weight_is_no_contribution(examples: int, largest: int) -> None:
    """It would count as one of `min_contributors`, and hide nobody."""
    with pytest.raises(SecureAggregationError, match="no weight"):
        relative_weight(examples, largest)
    with pytest.raises(SecureAggregationError, match="above 0"):
        Quantisation(1.0, 3).quantise(np.ones(4, np.float32), 0.0, np.zeros(4, np.uint32))


def test_new_sessions_have_new_keys() -> None:
    first, second = LearnerSession().announcement, LearnerSession().announcement
    assert first.encryption_key != second.encryption_key
    assert first.mask_key != second.mask_key
    assert first.seed_digest != second.seed_digest


def test_a_learner_shares_its_secrets_once(play: Play) -> None:
    play.exchange(EVERYONE)
    with pytest.raises(SecureAggregationError, match="shared once"):
        play.sessions[0].share(play.roster, 0)
    with pytest.raises(SecureAggregationError, match="accepted once"):
        play.sessions[0].accept({})


def test_a_learner_answers_for_one_set_of_contributors_only(play: Play) -> None:
    play.exchange(EVERYONE)
    play.upload(EVERYONE)
    answer = play.sessions[0].answer(EVERYONE)
    assert play.sessions[0].answer(EVERYONE) == answer, "asked again, it sends the same"
    with pytest.raises(SecureAggregationError, match="other contributors"):
        play.sessions[0].answer(EVERYONE - {4})
    assert play.sessions[0].answer(EVERYONE) == answer


def test_an_answer_has_one_share_of_each_learner_and_the_other_is_gone(play: Play) -> None:
    """Both shares of one learner would open its masks altogether."""
    play.exchange(EVERYONE)
    play.upload(EVERYONE - {4})
    held = dict(play.sessions[0]._shares)
    answer = play.sessions[0].answer(EVERYONE - {4})
    for owner, (of_seed, of_key) in held.items():
        assert answer[owner] == (of_key if owner == 4 else of_seed)
        given, kept_back = answer[owner], of_seed if owner == 4 else of_key
        assert given in play.sessions[0]._shares[owner]
        assert kept_back not in play.sessions[0]._shares[owner]


def test_a_restarted_learner_has_no_secrets_to_give(play: Play) -> None:
    """They cannot be written to disk, so a restart leaves nothing that could answer a second time."""
    play.exchange(EVERYONE)
    play.upload(EVERYONE)
    with pytest.raises(TypeError):
        pickle.dumps(Play(5).sessions[0])
    with pytest.raises(SecureAggregationError, match="has not masked"):
        LearnerSession().answer(EVERYONE)


def test_nobody_answers_for_too_few_contributors_or_without_being_one() -> None:
    play = Play(5, min_contributors=4)
    play.exchange(EVERYONE)
    play.upload(EVERYONE)
    with pytest.raises(SecureAggregationError, match="fewer than 4"):
        play.sessions[0].answer({0, 1, 2})
    with pytest.raises(SecureAggregationError, match="not among the contributors"):
        play.sessions[0].answer({1, 2, 3, 4})
    with pytest.raises(SecureAggregationError, match="has no position 5"):
        play.sessions[0].answer({0, 1, 2, 5})


def test_who_did_not_share_its_secrets_cannot_contribute(play: Play) -> None:
    play.exchange(EVERYONE - {4})
    play.upload(EVERYONE - {4})
    with pytest.raises(SecureAggregationError, match="has not shared"):
        play.sessions[0].answer(EVERYONE)
    with pytest.raises(SecureAggregationError, match="has not shared"):
        Unmasking(play.roster, EVERYONE - {4}, EVERYONE)


def test_contributors_in_separate_parts_of_a_sparse_graph_get_no_answer() -> None:
    """Their masks would hide each part's sum only."""
    play = Play(200, min_contributors=10)
    reach = play.roster.graph.degree // 2
    parts = {*range(10), *range(10 + reach, 20 + reach)}
    with pytest.raises(SecureAggregationError, match="parts of the sum"):
        play.roster.check_contributors(parts)
    play.roster.check_contributors(parts | {10})


def test_two_learners_are_too_few() -> None:
    members = tuple(LearnerSession().announcement for _ in range(3))
    with pytest.raises(SecureAggregationError, match="at least 3"):
        Roster("a", members, 2)
    with pytest.raises(SecureAggregationError, match="2 have sent keys"):
        Roster("a", members[:2], 3)
    with pytest.raises(SecureAggregationError, match="same key"):
        Roster("a", (*members, members[0]), 3)


def test_a_roster_with_other_keys_is_refused(play: Play) -> None:
    with pytest.raises(SecureAggregationError, match="other keys"):
        play.sessions[0].share(play.roster, 1)


def test_shares_for_another_learner_or_altered_ones_are_refused(play: Play) -> None:
    sent = {i: play.sessions[i].share(play.roster, i) for i in EVERYONE}
    for_one = {i: sent[i][1] for i in EVERYONE - {0, 1}}
    with pytest.raises(SecureAggregationError, match="cannot be decrypted"):
        play.sessions[0].accept(for_one)
    altered = {i: sent[i][0][:-1] + bytes([sent[i][0][-1] ^ 1]) for i in EVERYONE - {0}}
    with pytest.raises(SecureAggregationError, match="cannot be decrypted"):
        play.sessions[0].accept(altered)
    play.sessions[0].accept({i: sent[i][0] for i in EVERYONE - {0}})


def test_shares_from_a_stranger_are_refused(play: Play) -> None:
    sent = {i: play.sessions[i].share(play.roster, i) for i in EVERYONE}
    with pytest.raises(SecureAggregationError, match="position 5 is no neighbour"):
        play.sessions[0].accept({5: sent[1][0]} | {i: sent[i][0] for i in EVERYONE - {0}})


def test_only_whole_shares_of_contributors_count_as_answers(play: Play) -> None:
    play.exchange(EVERYONE)
    play.upload(EVERYONE - {4})
    unmasking = Unmasking(play.roster, EVERYONE, EVERYONE - {4})
    answer = play.sessions[0].answer(EVERYONE - {4})
    with pytest.raises(SecureAggregationError, match="position 4 was not asked"):
        unmasking.add(4, answer)
    with pytest.raises(SecureAggregationError, match="something else than shares"):
        unmasking.add(0, {owner: share[:-1] for owner, share in answer.items()})


def test_one_wrong_share_is_found_and_replaced(play: Play) -> None:
    play.exchange(EVERYONE)
    total = play.upload(EVERYONE - {4})
    unmasking = Unmasking(play.roster, EVERYONE, EVERYONE - {4})
    for i in EVERYONE - {4}:
        answer = play.sessions[i].answer(EVERYONE - {4})
        unmasking.add(i, {owner: bytes(66) if i == 1 else share for owner, share in answer.items()})
    apply_masks(total, unmasking.masks())
    assert unmasking.wrong == {1}
    assert np.array_equal(total.view(np.int32), play.expected(EVERYONE - {4}))


@pytest.mark.parametrize("lost", [set(), {4}])
def test_a_wrong_share_without_a_replacement_gives_nothing(play: Play, lost: set[int]) -> None:
    contributors = EVERYONE - lost
    play.exchange(EVERYONE)
    play.upload(contributors)
    unmasking = Unmasking(play.roster, EVERYONE, contributors)
    for i in (0, 1, 2):
        answer = play.sessions[i].answer(contributors)
        unmasking.add(i, {owner: share[:-1] + b"\1" if i == 1 else share for owner, share in answer.items()})
    assert unmasking.complete
    with pytest.raises(SecureAggregationError, match="do not fit together"):
        unmasking.masks()


def test_too_few_answers_give_nothing(play: Play) -> None:
    play.exchange(EVERYONE)
    play.upload(EVERYONE)
    unmasking = Unmasking(play.roster, EVERYONE, EVERYONE)
    for i in (0, 1):
        unmasking.add(i, play.sessions[i].answer(EVERYONE))
        assert not unmasking.complete
    with pytest.raises(SecureAggregationError, match="2 shares"):
        unmasking.masks()
