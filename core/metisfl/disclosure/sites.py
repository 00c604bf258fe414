"""Whether a sum rests on too few sites. Masks do not hide a site to whose sums the others add zeros.

Sites count themselves in parts of their answers whose names begin with PREFIX. Such a part has two halves along its
first axis: one for all sites, and one for those that have not consented to their own sums being shown.

A part whose name begins with OWN_PREFIX has figures of a single site. Its first axis has a slot for each of the
question's KEYS. The site's gate sets all of it to 0, except the site's own slot if the site has consented.
"""

import hashlib
import math
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

type _Floats = NDArray[np.float64]

PREFIX = "sites:"
OWN_PREFIX = "own:"

OWN_ESTIMATES = f"{OWN_PREFIX}estimates"
"""The part with the estimates and standard errors that a result shows by site. Its shape is (sites, 2, terms)."""

KEYS = "site_keys"
"""The array of a question that has `key_of` each site. It is not sent if one of them is an aggregator."""

_NOTHING = 1e-6
"""The largest mean square that counts as zero.

It applies to a site's rows in a direction that is scaled so that the rows of all sites have a mean square of about 1.
"""


def presence(counts: ArrayLike) -> NDArray[np.int64]:
    """Return a site's flags for these sums: 1 where its count is above 0, and otherwise 0.

    The flags appear twice along the first axis, as the module describes.
    """
    return np.array([np.greater(counts, 0)] * 2, np.int64)


def varies(values: _Floats) -> bool:
    """Return whether a site's values can hide the sums of other sites.

    They can if they differ from each other, or if there is only one. A reader may know a value that is constant at a
    site, but not that of a single row.
    """
    return bool(len(values) == 1 or (values != values[:1]).any())


def are_few(total: NDArray[np.int64], minimum: int) -> NDArray[np.bool_]:
    """Return a mask of the sums that must be withheld, from the total of `presence`.

    These are the sums with fewer than `minimum` sites, of which at least one has not consented.
    """
    all_sites = total[0]
    objecting_sites = total[1]
    return np.asarray((all_sites < minimum) & (objecting_sites > 0))


def directions(rows: _Floats) -> _Floats:
    """Return a site's flags for a model: the projector onto the combinations of columns that are not 0 in all its rows.

    `rows`: shape (columns, rows), in a basis in which the columns of all sites' rows are about orthonormal.
    """
    mean_products = rows @ rows.T / max(rows.shape[1], 1)
    return np.array([_projector(mean_products)] * 2)  # The flags appear twice, as the module describes.


def direction_of_few(total: _Floats, minimum: int, exempt: _Floats) -> _Floats | None:
    """Return a combination of columns that fewer than `minimum` sites have, or None if there is none.

    `total` is the total of `directions`. For a unit vector v, each site adds at most 1 to vᵀ·total·v, and nothing if
    the combination is 0 there. `exempt` has the shape (columns, any), and holds the combinations for which the result
    has no coefficient.
    """
    everybody = _symmetric(total[0])
    objecting = _symmetric(total[1])
    of_few_sites = _directions_of_few(everybody, objecting, minimum)
    exempt_basis = np.linalg.qr(exempt)[0]
    exempt_of_few_sites = _directions_of_few(
        exempt_basis.T @ everybody @ exempt_basis, exempt_basis.T @ objecting @ exempt_basis, minimum
    )
    if len(of_few_sites) <= len(exempt_of_few_sites):
        return None

    # Take the combination that has least in common with the exempt ones, and remove that part.
    without_exempt = of_few_sites - of_few_sites @ exempt_basis @ exempt_basis.T
    overlap_with_exempt = np.square(of_few_sites @ exempt_basis).sum(axis=1)
    return np.asarray(without_exempt[overlap_with_exempt.argmin()])


def _directions_of_few(everybody: _Floats, objecting: _Floats, minimum: int) -> _Floats:
    """The combinations that fewer than `minimum` sites have, as orthonormal rows. The first has the fewest sites."""
    eigenvalues, vectors = np.linalg.eigh(objecting)
    objecting_directions = vectors[:, eigenvalues > _NOTHING]
    consenting_directions = vectors[:, eigenvalues <= _NOTHING]

    # A reader can subtract any combination that only consenting sites have. So these sites count only with what remains
    # after that subtraction.
    consenting_part = everybody - objecting
    with_subtractable = consenting_directions.T @ consenting_part
    subtractable_gram = with_subtractable @ consenting_directions + 1e-9 * np.eye(consenting_directions.shape[1])
    consenting_part -= consenting_part @ consenting_directions @ np.linalg.solve(subtractable_gram, with_subtractable)

    site_counts, vectors = np.linalg.eigh(objecting_directions.T @ (objecting + consenting_part) @ objecting_directions)
    return np.asarray((objecting_directions @ vectors).T[site_counts < minimum - 1 + _NOTHING])


def as_one_site(total: NDArray[Any]) -> NDArray[Any]:
    """Convert a group's total of `presence` or `directions` into the flags of its aggregator, which counts as one
    site.
    """
    if total.dtype.kind != "f":
        return np.asarray(np.minimum(total, 1))
    return np.array([_projector(_symmetric(half)) for half in total])


def consenting(part: NDArray[Any]) -> NDArray[Any]:
    """Return the flags of a site that consents to its own sums being shown, by setting their second half to 0."""
    return np.array([part[0], np.zeros_like(part[0])])


def key_of(learner: str) -> int:
    """Return the number by which a site finds its slot, so that a question need not list the names of the sites."""
    return int.from_bytes(hashlib.sha256(learner.encode()).digest()[:7])


def own_slot(part: NDArray[Any], keys: NDArray[Any], consenting_learner: str | None) -> NDArray[Any]:
    """Return a part with figures of a single site as it may leave that site: with 0 in all slots but its own."""
    released = np.zeros_like(part)
    if consenting_learner is not None and part.ndim and keys.shape == part.shape[:1]:
        slot = keys == key_of(consenting_learner)
        released[slot] = part[slot]
    return released


def _projector(gram: _Floats) -> _Floats:
    """The upper triangle of the projector onto the directions in which a Gram matrix is not zero."""
    eigenvalues, vectors = np.linalg.eigh(gram)
    spanned = vectors[:, eigenvalues > _NOTHING]
    return np.asarray((spanned @ spanned.T)[np.triu_indices(len(gram))])


def _symmetric(half: _Floats) -> _Floats:
    """The symmetric matrix with this upper triangle."""
    size = math.isqrt(2 * len(half))
    matrix = np.zeros((size, size))
    upper = np.triu_indices(size)
    matrix[upper] = matrix[upper[::-1]] = half
    return matrix
