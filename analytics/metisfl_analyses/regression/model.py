"""The interface of a kind of regression: its outcome, likelihood and estimates. It applies no disclosure thresholds."""

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import HazardsTest, Problem, Term
from metisfl.extensions.analysis import Arrays, Question, Rows
from metisfl.spec.analyses import Errors
from metisfl_analyses.built_in import (
    Floats,
    RowReader,
)
from metisfl_analyses.regression import newton
from metisfl_analyses.regression.coding import Coding
from metisfl_analyses.regression.design import Design
from metisfl_analyses.regression.stages import (
    Describing,
    Fitting,
    ReviewingDesign,
    TermScaling,
    stage_of,
)

MOST_DIAGNOSED = 80
"""The most terms of a model with diagnostics. With more, their matrices would not fit into an answer."""


@dataclass(frozen=True)
class Estimates:
    """A fitted model before anything is withheld. `beta` and `covariance` are in the units of the terms."""

    beta: Floats
    covariance: Floats
    fit: newton.Fit
    information: Floats
    """The information matrix. Like `fit`, it refers to the scaled terms, without the hidden coefficients."""

    problems: list[Problem]
    fields: dict[str, Any]
    """Further fields of the result."""

    freedom: int | None = None
    """The degrees of freedom, if intervals use the t distribution."""

    tests: list[HazardsTest] = field(default_factory=list)
    obstacle: Problem | None = None
    """Why the estimates would mislead, so that the result has none."""

    @property
    def errors(self) -> Floats:
        return np.asarray(np.sqrt(np.maximum(self.covariance.diagonal(), 0)))


class RegressionModel(ABC):
    """A model with one coefficient for each numeric column, and for each value of a category except the first."""

    has_intercept: bool

    is_stratified: bool = False
    """Whether only the rows of one site are compared with each other."""

    hidden_coefficients: int = 0
    """The number of a question's coefficients that precede those of the terms, and are not part of the result."""

    has_events: bool = True
    """Whether the outcome is an event or a number of events."""

    both_outcomes: bool = False
    """Whether the rows without an event are a group like those with one."""

    is_count: bool = False
    """Whether a row can have several events."""

    def __init__(self, reader: RowReader) -> None:
        self.reader = reader
        self.spec = reader.spec
        self.design = Design(self.spec.all_terms, reader.declared)

    @abstractmethod
    def outcome(self, rows: Rows) -> Floats:
        """The outcome of the used rows."""

    def summed(self, rows: Rows, scaling: TermScaling) -> dict[str, Floats]:
        """Return the columns other than the terms whose sums the result shows, such as a count outcome, by name.

        The design review checks them together with the terms.
        """
        return {}

    @abstractmethod
    def prepare(self, rows: Rows, design: Floats) -> Any:
        """Compute what `derivatives` needs in every step. `design` is scaled, and has the shape (terms, used rows)."""

    @abstractmethod
    def derivatives(self, prepared: Any, stage: Fitting) -> dict[str, ArrayLike]:
        """Return the likelihood, the score, the triangle of the information, and other floats that the result needs."""

    @abstractmethod
    def begin(self, totals: Arrays) -> dict[str, Any]:
        """Return the arrays that start the fit, such as the initial coefficients, from the total of the first query."""

    @abstractmethod
    def estimates(self, stage: Fitting, totals: Arrays, fit: newton.Fit) -> Estimates:
        """Return the estimates, from the total at which the fit has converged."""

    def starting_sums(self, rows: Rows) -> dict[str, ArrayLike]:
        """Return the sums that this kind of model adds to a site's first answer."""
        return {}

    def repeated_counts(self, rows: Rows) -> dict[str, ArrayLike]:
        """Return the counts that this kind of model adds to each answer of the fit, beside its derivatives."""
        return {}

    @cached_property
    def terms(self) -> list[Term]:
        """The declared terms without their estimates."""
        return Coding(self.design, {}, has_intercept=self.has_intercept).terms

    @abstractmethod
    def labels(self, totals: Arrays) -> dict[str, Any]:
        """The fields of the result that say what was modelled."""

    @property
    def errors(self) -> Errors:
        return self.spec.errors or (Errors.ROBUST if self.spec.weights else Errors.MODEL)

    def method_fields(self, method: str) -> dict[str, str]:
        """Return the result's fields `method` and `errors`. Robust or clustered errors are named in both."""
        errors = {Errors.ROBUST: " with robust standard errors", Errors.CLUSTERED: " with errors clustered by person"}
        return {"method": method + errors.get(self.errors, ""), "errors": self.errors.value}

    def wants_meat(self, stage: Fitting) -> bool:
        """Return whether an answer at this stage includes the meat, or middle matrix, of the sandwich estimator."""
        return self.errors is not Errors.MODEL and stage.is_final

    def has_diagnostics(self, stage: Fitting) -> bool:
        """Return whether an answer at this stage includes the sums for diagnostics."""
        return stage.is_final and not stage.is_alone

    @property
    def is_small_enough_to_diagnose(self) -> bool:
        return len(self.design.terms) <= MOST_DIAGNOSED

    def informs(self, rows: Rows) -> bool:
        """Return whether the site's rows carry information for a stratified model.

        They do not if the model needs events and there are none, or if it needs both outcomes and there is only one.
        """
        outcome = self.outcome(rows)
        if not self.has_events:
            return len(outcome) > 0
        has_only_events = self.both_outcomes and outcome.all()
        return bool(outcome.any() and not has_only_events)

    def persons(self, rows: Rows) -> NDArray[np.intp] | None:
        """Return the person of each used row, numbered from 0; None unless the standard errors are clustered."""
        if self.errors is not Errors.CLUSTERED:
            return None
        if "persons" not in rows.cache:
            person_ids = np.arange(len(rows)) if rows.persons is None else rows.persons
            rows.cache["persons"] = np.unique(person_ids[self.reader.used(rows)], return_inverse=True)[1]
        return np.asarray(rows.cache["persons"], np.intp)

    def count_persons(self, rows: Rows, chosen: NDArray[np.bool_]) -> int:
        """Count the persons who have one of the `chosen` used rows."""
        persons = self.persons(rows)
        return int(np.count_nonzero(chosen) if persons is None else len(np.unique(persons[chosen])))

    def is_binary(self, totals: Arrays) -> bool:
        """Whether the outcome is known to have only 0 and 1."""
        return bool(totals.get("other_outcomes", 1) == 0)

    @property
    def with_event(self) -> str:
        """The words with which a message describes the rows of the outcome group that must not be small."""
        if not self.both_outcomes:
            return "with an event"
        return "with the rarer outcome of their site" if self.is_stratified else "with the rarer outcome"

    def outcome_groups(self, totals: Arrays) -> list[int]:
        """Return the number of rows with an event, and also without one if both outcomes count; empty without
        events."""
        events = int(totals["events"])
        if self.both_outcomes:
            return [events, int(totals["rows"]) - events]
        return [events] if self.has_events else []

    def names(self, chosen: NDArray[np.bool_]) -> list[str]:
        """Return the names of the terms that a mask chooses."""
        return [term.name for term, is_chosen in zip(self.terms, chosen, strict=True) if is_chosen]

    def stage(self, question: Question) -> Describing | ReviewingDesign | Fitting:
        return stage_of(question, self.design, self.hidden_coefficients, has_intercept=self.has_intercept)

    def can_begin(self, totals: Arrays) -> bool:
        """Whether the described rows have the outcomes that the likelihood needs."""
        return all(self.outcome_groups(totals))

    def units(self, stage: Fitting) -> Floats:
        """The matrix that turns coefficients of the scaled terms into those of the result's terms."""
        units = np.diag(1 / stage.scaling.scale)
        if self.has_intercept:
            units[0] -= stage.scaling.centre / stage.scaling.scale
        return stage.coding.change @ units

    def scaled_design(self, rows: Rows, scaling: TermScaling) -> Floats:
        """Return the centred and scaled design, with the shape (terms, used rows)."""
        design = np.ones((len(self.terms), self.reader.used(rows).sum()))
        lines = self.design.lines(lambda name: self.reader.values(rows, name))
        for index, line in enumerate(lines, start=int(self.has_intercept)):
            design[index] = line
        design -= scaling.centre[:, None]
        design /= scaling.scale[:, None]
        return design


def meat_of(scores: Floats, persons: NDArray[np.intp] | None) -> Floats:
    """Return the meat, or middle matrix, of the sandwich estimator, from `scores` of shape (coefficients, rows).

    If `persons` is given, the scores of each person's rows are added up first.
    """
    if persons is not None:
        scores = np.array([np.bincount(persons, line) for line in scores], np.float64)
    return scores @ scores.T
