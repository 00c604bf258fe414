"""Learners with identity keys notice a controller that does not keep to the protocol."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import numpy as np
import pytest

from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.identities import Identities, Told
from metisfl.secure_aggregation.learner_session import LearnerSession
from metisfl.secure_aggregation.masks import apply_masks
from metisfl.secure_aggregation.roster import Announcement, Roster
from metisfl.secure_aggregation.unmasking import Unmasking
from tests.support.masking_sessions import identities

LEARNERS = range(5)
UPDATES = np.arange(5 * 40, dtype=np.uint32).reshape(5, 40)


def sessions(each: Sequence[Identities | None] | None = None) -> list[LearnerSession]:
    return [LearnerSession(one) for one in each or identities()]


def roster_of(learners: Sequence[LearnerSession], min_contributors: int = 4) -> Roster:
    return Roster("s", tuple(each.announcement for each in learners), min_contributors)


def masked(learners: Sequence[LearnerSession], roster: Roster, models: str = "AAAAA") -> np.ndarray:
    """All of them exchange keys and upload; the sum is returned."""
    sent = [session.share(roster, at) for at, session in enumerate(learners)]
    total = np.zeros(40, np.uint32)
    for at, session in enumerate(learners):
        session.accept({other: shares[at] for other, shares in enumerate(sent) if other != at})
        vector = UPDATES[at].copy()
        session.mask(vector, told=Told(models[at]))
        total += vector
    return total


def test_the_sum_is_opened_after_more_than_two_thirds_have_confirmed_it() -> None:
    learners = sessions()
    roster = roster_of(learners)
    total = masked(learners, roster)
    confirmations = {at: learners[at].confirm(LEARNERS) for at in range(4)} | {4: learners[4].attest()}
    unmasking = Unmasking(roster, LEARNERS, LEARNERS)
    for at in range(4):
        unmasking.add(at, learners[at].answer(LEARNERS, confirmations))
    apply_masks(total, unmasking.masks())
    assert np.array_equal(total, UPDATES.sum(axis=0, dtype=np.uint32))


def forged(member: Announcement, **changes: bytes) -> Announcement:
    return replace(member, **changes)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda m: forged(m, identity=b"", signature=b""), r"identity key is not known here \(position 4\)"),
        (lambda m: sessions()[0].announcement, r"identity key is not known here \(position 4\)"),
        (lambda m: forged(m, mask_key=LearnerSession().announcement.mask_key), "position 4 are not signed"),
        (lambda m: forged(m, signature=b"x"), "position 4 are not signed"),
    ],
    ids=["no identity", "a stranger", "other keys", "no signature"],
)
def test_nobody_takes_part_in_anothers_name(change: Callable[[Announcement], Announcement], message: str) -> None:
    learners = sessions()
    roster = roster_of(learners)
    with pytest.raises(SecureAggregationError, match=message):
        learners[0].share(replace(roster, members=(*roster.members[:4], change(roster.members[4]))), 0)


def test_nobody_takes_part_twice() -> None:
    known = identities()
    learners = sessions([*known[:4], known[3]])
    with pytest.raises(SecureAggregationError, match="takes part twice"):
        learners[0].share(roster_of(learners), 0)


@pytest.mark.parametrize(("count", "least"), [(3, 3), (4, 3), (5, 4), (6, 5), (9, 7), (50, 34)])
def test_more_than_two_thirds_have_to_contribute(count: int, least: int) -> None:
    learners = sessions(identities(count))
    if least > 3:
        with pytest.raises(SecureAggregationError, match=f"minContributors is {least - 1}; .* at least {least}"):
            learners[0].share(roster_of(learners, least - 1), 0)
    learners[0].share(roster_of(learners, least), 0)


def test_learners_that_were_told_different_things_answer_nothing() -> None:
    """One trains from another model than the others, whose updates the controller knows."""
    learners = sessions()
    masked(learners, roster_of(learners), "BAAAA")
    confirmations = {at: learners[at].confirm(LEARNERS) for at in LEARNERS}
    with pytest.raises(SecureAggregationError, match=r"1 learners have confirmed .* 4 are needed"):
        learners[0].answer(LEARNERS, confirmations)
    for other in learners[1:]:
        with pytest.raises(SecureAggregationError, match="position 0 has not signed"):
            other.answer(LEARNERS, confirmations)


def test_confirmations_of_other_contributors_or_of_another_session_do_not_count() -> None:
    known = identities()
    learners, before = sessions(known), sessions(known)
    masked(learners, roster_of(learners))
    masked(before, roster_of(before))
    old = {at: before[at].confirm(LEARNERS) for at in LEARNERS}
    learners[0].confirm(LEARNERS)
    with pytest.raises(SecureAggregationError, match="0 learners have confirmed"):
        learners[0].answer(LEARNERS, old)
    fewer = {at: learners[at].confirm({0, 1, 2, 3}) for at in range(1, 4)}
    with pytest.raises(SecureAggregationError, match="0 learners have confirmed"):
        learners[0].answer(LEARNERS, fewer)
    with pytest.raises(SecureAggregationError, match="other contributors"):
        learners[1].confirm(LEARNERS)


def test_without_confirmations_there_is_no_answer() -> None:
    learners = sessions()
    masked(learners, roster_of(learners))
    with pytest.raises(SecureAggregationError, match="0 learners have confirmed"):
        learners[0].answer(LEARNERS)


def test_identity_keys_are_for_complete_graphs() -> None:
    learners = sessions(identities(60))
    with pytest.raises(SecureAggregationError, match="for small federations"):
        learners[0].share(roster_of(learners, 41), 0)
