"""The stages of a regression, decoded from its questions. The keys are part of the protocol."""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from metisfl.extensions.analysis import Question
from metisfl_analyses.built_in import Floats
from metisfl_analyses.regression.coding import Coding
from metisfl_analyses.regression.design import Design

ONLY_POOLED = "only_pooled"
"""The key that marks a model for which sums within the sites must not be sent, because they would reveal a few
sites.
"""


@dataclass(frozen=True)
class TermScaling:
    """The centre and the scale of each term, and of the outcome of a linear model."""

    centre: Floats
    scale: Floats
    outcome: tuple[float, float]


@dataclass(frozen=True)
class Describing:
    """The stage in which sites send counts and moments."""

    question: Question


@dataclass(frozen=True)
class ReviewingDesign:
    """The stage in which sites send the sums of `design_review`, which keeps its state in the question."""

    question: Question
    scaling: TermScaling
    coding: Coding
    is_first: bool


@dataclass(frozen=True)
class Fitting:
    """The stage in which sites send the derivatives at `beta`.

    `newton` and `heterogeneity` keep their state in the question.
    """

    question: Question
    scaling: TermScaling
    coding: Coding
    beta: Floats
    is_final: bool
    """Whether the fit has converged, so that sites add what robust errors and diagnostics need."""

    is_only_pooled: bool
    compares_sites: bool
    is_alone: bool = False
    """Whether a site fits the model to its own rows, which needs no diagnostics."""

    pooled_curve: Callable[[Floats], Floats] | None = None
    """The survival of all sites at given times. Only `pooled_curve` sets it, because a site must check it."""


def stage_of(
    question: Question, design: Design, hidden_coefficients: int, *, has_intercept: bool
) -> Describing | ReviewingDesign | Fitting:
    """Decode the stage of a question. Raises AnalysisError if the question does not fit this design."""
    if "beta" not in question:
        return Describing(question)
    coding = Coding.of(question, design, has_intercept=has_intercept)
    terms = len(coding.terms)
    scaling = scaling_of(question, terms)
    if "review" in question:
        return ReviewingDesign(question, scaling, coding, is_first="basis" not in question)
    return Fitting(
        question,
        scaling,
        coding,
        beta=question.checked("beta", (hidden_coefficients + terms,)).astype(np.float64),
        is_final="final" in question,
        is_only_pooled=ONLY_POOLED in question,
        compares_sites="heterogeneity" in question,
    )


def scaling_of(question: Question, terms: int) -> TermScaling:
    """Read the centres and scales of `terms` terms and of the outcome from a question. Raises AnalysisError."""
    centre = 0.0
    scale = 1.0
    if "outcome" in question:
        centre, scale = question.checked("outcome", (2,)).tolist()
    return TermScaling(
        centre=question.checked("centre", (terms,)),
        scale=question.checked("scale", (terms,), low=1e-100),
        outcome=(centre, scale),
    )
