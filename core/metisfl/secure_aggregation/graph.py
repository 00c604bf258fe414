"""Who shares masks with whom: everybody with everybody among few learners, a sparse graph among many.

Learners stand on a ring in random order, and each is linked to the `degree` / 2 next ones on either side. A learner
and its neighbours hold the shares of its secrets, and `threshold` of them open one.

With n learners of which up to a fifth collude with the controller and up to a fifth are lost, c = l = ⌊n / 5⌋, the
degree k is the smallest even one, and for it t the smallest threshold, with

    t > (k + 1) / 2                                   no two separate groups of holders can open a secret
    n · P[H(n − 1, c, k) ≥ t] ≤ 2⁻⁴⁰                  colluding neighbours cannot open one by themselves
    n · P[H(n − 1, l, k) > k − t] ≤ 2⁻³⁰              enough neighbours of everyone remain to open one
    n (n − 1) / 2 · C(n − k, c + l − k) / C(n, c + l) ≤ 2⁻⁴⁰    the honest who remain are connected

H is the hypergeometric distribution: marked ones among k that are drawn without replacement. The ring falls apart only
where k / 2 in a row are missing at two places, which gives the last line; otherwise the controller would learn the sum
of each part. For 200 learners k = 68 and t = 36, for 1000 they are 112 and 58.
"""

from collections.abc import Collection
from dataclasses import dataclass
from functools import lru_cache
from math import comb

LARGEST_COMPLETE = 50
"""The most learners among which each shares masks with all others. In a larger graph, none has fewer neighbours."""

COLLUSION_BITS = 40
LOSS_BITS = 30


@dataclass(frozen=True)
class Graph:
    """The links among `size` learners, which are named by their position on the ring."""

    size: int
    degree: int
    threshold: int
    """Number of shares that open a secret."""

    @classmethod
    def of(cls, size: int, min_contributors: int) -> Graph:
        """Return the graph for `size` learners.

        The threshold of a complete graph is `min_contributors`, or a majority of the learners if that is more.
        """
        if size > LARGEST_COMPLETE:
            degree, threshold = sparse_parameters(size)
            if degree < size - 1:
                return cls(size, degree, threshold)
        return cls(size, size - 1, max(min_contributors, size // 2 + 1))

    @property
    def complete(self) -> bool:
        """Whether everybody is everybody's neighbour, so that any `threshold` learners can open all secrets."""
        return self.degree == self.size - 1

    def neighbours(self, position: int) -> list[int]:
        """The positions with which this learner shares masks, in ascending order."""
        if self.complete:
            return [other for other in range(self.size) if other != position]
        distances = range(1, self.degree // 2 + 1)
        return sorted({(position + sign * distance) % self.size for distance in distances for sign in (1, -1)})

    def holders(self, position: int) -> list[int]:
        """Who holds shares of this learner's secrets: its neighbours and itself."""
        return sorted([position, *self.neighbours(position)])

    def connects(self, members: Collection[int]) -> bool:
        """Whether these learners are connected without the others, so that their masks hide all but the whole sum."""
        unreached = set(members)
        to_visit = [unreached.pop()] if unreached else []
        while to_visit:
            newly_reached = unreached.intersection(self.neighbours(to_visit.pop()))
            unreached -= newly_reached
            to_visit += newly_reached
        return not unreached

    def can_unmask(self, contributors: Collection[int], shared: Collection[int]) -> bool:
        """Return whether the contributors hold enough shares to remove all masks from their sum.

        `shared` has the learners that have exchanged keys.
        """
        present = set(contributors)
        for position in shared:
            has_masks_in_sum = position in present or bool(present.intersection(self.neighbours(position)))
            if has_masks_in_sum and len(present.intersection(self.holders(position))) < self.threshold:
                return False
        return True


def most_colluders(min_contributors: int) -> int:
    """Return how many colluding learners the graph of any round withstands, if two honest contributors must remain."""
    return min(min_contributors - 2, max(min_contributors, LARGEST_COMPLETE) // 5)


@lru_cache(maxsize=64)
def sparse_parameters(size: int) -> tuple[int, int]:
    """Return the degree and the threshold that satisfy the module's formulas for `size` learners.

    The degree is size − 1 if no sparser graph does.
    """
    colluding = lost = size // 5
    missing = colluding + lost
    for degree in range(LARGEST_COMPLETE, size - 1, 2):
        # The last formula, in integers: the honest learners who remain must be connected.
        ways_to_cut = comb(size - degree, missing - degree) if missing >= degree else 0
        disconnecting_cases = size * (size - 1) // 2 * ways_to_cut
        if disconnecting_cases << COLLUSION_BITS > comb(size, missing):
            continue

        # Take the smallest threshold that withstands collusion. If losses defeat it, they defeat any larger one.
        for threshold in range(degree // 2 + 1, degree + 1):
            if _negligible(size, colluding, degree, at_least=threshold, bits=COLLUSION_BITS):
                if _negligible(size, lost, degree, at_least=degree - threshold + 1, bits=LOSS_BITS):
                    return degree, threshold
                break
    return size - 1, size // 2 + 1


def _negligible(size: int, marked: int, degree: int, at_least: int, bits: int) -> bool:
    """Return whether it is negligibly unlikely that any learner has `at_least` or more marked neighbours.

    Each of the `size` learners has `degree` random neighbours, and `marked` learners are marked. The test is size · P ≤
    2^−bits, in exact integers, where P is the probability for one learner.
    """
    population = size - 1
    bad_draws = sum(
        comb(marked, marked_neighbours) * comb(population - marked, degree - marked_neighbours)
        for marked_neighbours in range(at_least, min(marked, degree) + 1)
    )
    all_draws = comb(population, degree)
    return (size * bad_draws) << bits <= all_draws
