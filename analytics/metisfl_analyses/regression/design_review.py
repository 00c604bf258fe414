"""The sums that decide whether a regression may be fitted: the steps of `metisfl.disclosure.span`, and under masks the
sites behind each combination of columns. They come before the fit, because sites see its coefficients.

A model that is stratified by site is searched a second time, `within` the sites.

The question's `review` is the number of the step. A design has the shape (columns, rows), and begins with a constant.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.disclosure import sites, span
from metisfl.extensions.analysis import Arrays, Question
from metisfl_analyses.built_in import Floats, symmetric, triangle

_GRAM, _LEVERAGES, _PROBES = range(3)
_SITES = _PROBES + span.MAX_STEPS
_DIRECTIONS = f"{sites.PREFIX}directions"
_VARYING = f"{sites.PREFIX}varying_directions"

START = {"review": _GRAM}
STATE = ("review", "basis", "sizes", "rows", "suspects", "within")
"""The arrays of a question that belong to the review."""


@dataclass(frozen=True)
class Finding:
    """A linear combination of columns that a few rows, or with `of_sites` a few sites, dominate.

    `columns` is a mask of the design's columns that take part in it.
    """

    columns: NDArray[np.bool_]
    of_sites: bool


@dataclass(frozen=True)
class Unshown:
    """The parts of a design for which the result has no coefficient."""

    dropped: NDArray[np.bool_]
    """The columns that are not fitted."""

    rare: Floats
    """The combinations of columns that isolate each rare value, with the shape (rare values, columns).

    A few rows or sites may dominate them, because their coefficients are hidden.
    """

    def in_basis(self, question: Question) -> Floats:
        """Return the rare combinations in the question's basis, with the shape (rank, rare values).

        Those that are combinations of earlier columns are left out.
        """
        basis = question["basis"].T
        rare = self.rare.T.copy()
        if "within" in question:
            rare[0] = 0  # Each site has subtracted the usual value.
        coordinates = np.linalg.lstsq(basis, rare, rcond=None)[0]
        is_in_span = np.isclose(basis @ coordinates, rare, atol=1e-6).all(axis=0)
        return np.asarray(coordinates[:, is_in_span])


def contribute(
    design: Floats,
    question: Question,
    min_count: int,
    *,
    stratified: bool = False,
    has_events: bool = True,
    compares_sites: bool = False,
    persons: NDArray[np.intp] | None = None,
    weights: Floats | None = None,
) -> dict[str, ArrayLike]:
    """Return a site's sums for the question's step of the review.

    `stratified` says that the model only compares the rows of a site with each other, and only if the site
    `has_events`. `compares_sites` says that a pooled model also wants sums within the sites; see `varies_at_few_sites`.
    For `persons`, see `span`. With `weights`, the weighted columns are searched, because a fit determines their sums.
    """
    step = int(question.checked("review", (), 0, _SITES))
    if "within" in question:
        design = np.vstack([design[:1], span.within_site(design[1:]) * has_events])
    if weights is not None and step != _SITES:
        design = design * weights
    if step == _GRAM:
        return {"gram": triangle(design @ design.T)}

    # `z` is the design in the coordinates of the question's basis.
    z = _checked_matrix(question, "basis", most=len(design), width=len(design)) @ design
    if step == _SITES:
        if stratified:
            return {_DIRECTIONS: sites.directions(_centred(z) if has_events else z[:, :0])}
        varying = {_VARYING: sites.directions(_centred(z))} if compares_sites else {}
        return {_DIRECTIONS: sites.directions(z), **varying}

    gram = {"gram": triangle(z @ z.T)}
    if step == _LEVERAGES:
        return {**gram, "leverages": triangle(span.leverage_gram(z, persons))}
    suspects = _checked_matrix(question, "suspects", most=span.MAX_SUSPECTS, width=len(z))
    total_rows = int(question.checked("rows", (), 1))
    return {**gram, **span.probe(z, suspects, total_rows, min_count, persons)}


def advance(
    question: Question, totals: Arrays, min_count: int, min_sites: int, unshown: Unshown, *, stratified: bool = False
) -> Question | Finding | None:
    """Advance the review by one step.

    Returns the next question, a finding, or None if the model may be fitted. Besides the sums of the step, `totals` has
    the number of `rows`, and of `persons` if a person can have several rows.
    """
    step = int(question["review"])
    rows = int(totals.get("persons", totals["rows"]))
    if step == _SITES:
        direction = sites.direction_of_few(totals[_DIRECTIONS], min_sites, unshown.in_basis(question))
        return None if direction is None else _finding(question, direction, of_sites=True)

    gram = symmetric(totals["gram"])
    if step == _GRAM:
        gram *= np.outer(~unshown.dropped, ~unshown.dropped)
        # The first column is the constant, so this is the mean square of each column minus its squared mean.
        variances = np.maximum(gram.diagonal() / gram[0, 0] - (gram[0] / gram[0, 0]) ** 2, 1e-300)
        basis = span.basis_of(gram, rows)
        rough_deviations = 2.0 ** np.round(np.log2(variances) / 2)
        state: dict[str, Any] = {"basis": basis, "sizes": rough_deviations, "rows": rows}
        return question.replace(review=_LEVERAGES if min_count > 1 else _SITES, **state)

    # Find the suspects or move them. Rare values are exempt, because their coefficients are hidden.
    without_rare = span.apart_from(unshown.in_basis(question), gram)
    if step == _LEVERAGES:
        suspects = span.suspects(gram, without_rare.T @ symmetric(totals["leverages"]) @ without_rare, rows, min_count)
    elif (is_dominated := span.of_few_rows(totals["cells"], totals["powers"], min_count)).any():
        return _finding(question, question["suspects"][is_dominated.argmax()], of_sites=False)
    else:
        suspects = span.moved(question["suspects"], totals["pulls"] @ without_rare, gram, rows, min_count)

    if len(suspects) and step + 1 < _SITES:
        return question.replace(review=step + 1, suspects=suspects)
    if stratified and "within" not in question:
        return question.replace(review=_GRAM, within=1)
    # Check the sites last. What a few rows dominate is also at a few sites, and must not be reported as a problem that
    # these sites' consent could solve.
    return question.replace(review=_SITES) if min_sites > 1 else None


def varies_at_few_sites(question: Question, totals: Arrays, min_sites: int, unshown: Unshown) -> bool:
    """Return whether a combination varies at so few sites that its sums within the sites would reveal theirs."""
    if _VARYING not in totals:
        return False
    return sites.direction_of_few(totals[_VARYING], min_sites, unshown.in_basis(question)) is not None


def of_own_rows(
    design: Floats, min_count: int, persons: NDArray[np.intp] | None = None, weights: Floats | None = None
) -> Finding | None:
    """Run the whole review on one site's rows, and return its finding or None.

    If no site has a finding, all their rows together have none.
    """
    progress: Question | Finding | None = Question(**START)
    none_unshown = Unshown(np.zeros(len(design), np.bool_), np.zeros((0, len(design))))
    rows = design.shape[1] if persons is None else persons.max() + 1
    while isinstance(progress, Question):
        sums: dict[str, Any] = contribute(design, progress, min_count, persons=persons, weights=weights)
        sums["rows"] = rows
        progress = advance(progress, sums, min_count, min_sites=1, unshown=none_unshown)
    return progress


def _centred(z: Floats) -> Floats:
    """Subtract from each line of `z` its mean over the site's rows."""
    return np.asarray(z - z.sum(axis=1, keepdims=True) / max(z.shape[1], 1))


def _finding(question: Question, direction: Floats, *, of_sites: bool) -> Finding:
    """Return the finding for a direction in the question's basis, naming the columns with a large weight in it."""
    weights = np.abs(direction @ question["basis"]) * question["sizes"]
    largest_weight = weights[1:].max()  # The first column is the constant.
    return Finding(columns=weights >= 0.2 * largest_weight, of_sites=of_sites)


def _checked_matrix(question: Question, name: str, most: int, width: int) -> Floats:
    """Return a matrix of the question that has from 1 to `most` lines. Raises AnalysisError."""
    sent_shape = np.shape(question.get(name, ()))
    height = min(max(sent_shape[0], 1), most) if sent_shape else 1
    return question.checked(name, (height, width)).astype(np.float64)
