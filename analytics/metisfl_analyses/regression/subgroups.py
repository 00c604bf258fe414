"""The effect of a term within each subgroup, from the model that has their interaction. Pure.

That model is also a model of one category whose values are the interaction's cells, so the rows and events of the
subgroups are counted and withheld as those of such a category (`value_counts`).
"""

import math
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np

from metisfl.api.analyses import InteractionTest, SubgroupEffect, Term
from metisfl.spec.analyses import SubgroupsSpec
from metisfl.spec.table import ColumnSpec
from metisfl_analyses.built_in import Floats, level_count
from metisfl_analyses.distributions import wald_p
from metisfl_analyses.regression import newton
from metisfl_analyses.regression.cells import SmallCells
from metisfl_analyses.regression.coding import ABSENT, Coding
from metisfl_analyses.regression.design import Design
from metisfl_analyses.regression.intervals import effect_fields
from metisfl_analyses.regression.model import Estimates, RegressionModel
from metisfl_analyses.regression.stages import Fitting
from metisfl_analyses.regression.value_counts import ColumnCounts


def counted_columns(design: Design, spec: SubgroupsSpec) -> list[ColumnSpec]:
    """Return the model's columns with a category of the cells in place of `by`, and of `of` if that is a category.

    The cells' category has the name of `by`. There are no columns if the model has further interactions.
    """
    if len(design.interactions) > 1:
        return []
    of, by = design.columns[spec.of], design.columns[spec.by]
    cell_count = len(by.values or ()) * level_count(of)
    cells = by.model_copy(update={"values": list(map(str, range(cell_count)))})
    return [cells, *(column for column in design.plain if column is not by and (column is not of or of.is_number))]


def cells_of_rows(design: Design, spec: SubgroupsSpec, values: Callable[[str], Floats]) -> Floats:
    """Return each row's value in the category of the cells. `values` returns a column by its name."""
    of = design.columns[spec.of]
    return values(spec.by) if of.is_number else values(spec.by) * level_count(of) + values(spec.of)


def fields(
    model: RegressionModel, stage: Fitting, estimates: Estimates, spec: SubgroupsSpec, cells: ColumnCounts | None
) -> dict[str, Any]:
    """Return the result's fields `subgroups` and `interaction`. Values that no row has are left out.

    `cells` has the counts that may be shown for the category of the cells.
    """
    coding = stage.coding
    fitted = {
        index: parts for index, parts in enumerate(model.design.parts, model.has_intercept) if not coding.dropped[index]
    }
    subgroups = dict(enumerate(model.design.columns[spec.by].values or ()))
    withheld = coding.withheld.get(spec.by, np.zeros(len(subgroups), np.bool_))
    if spec.by in coding.states:
        has_rows = withheld | (coding.states[spec.by] != ABSENT)
        subgroups = {level: name for level, name in subgroups.items() if has_rows[level]}

    effects = []
    differences: list[Floats] = []
    for index, parts in fitted.items():
        if parts.keys() != {spec.of}:
            continue
        term = coding.terms[index]
        contrasts = []
        for level, name in subgroups.items():
            effect = SubgroupEffect(term=term.name, by=spec.by, subgroup=name, reference=term.reference)
            if withheld[level]:
                effects.append(effect.model_copy(update={"withheld": True}))
                continue
            # The effect is the term's coefficient plus that of its interaction, which the reference subgroup lacks.
            contrast = np.zeros(len(coding.terms))
            contrast[[other for other in fitted if fitted[other] in (parts, parts | {spec.by: level})]] = 1
            values: dict[str, Any] = {}
            if _is_estimable(contrast, model, stage, estimates):
                contrasts.append(contrast)
                error = math.sqrt(max(float(contrast @ estimates.covariance @ contrast), 0))
                values = effect_fields(
                    float(contrast @ estimates.beta), error, estimates.freedom, has_ratio=model.has_events
                )
            if cells is not None:
                values |= _count_fields(cells, model.design.columns[spec.of], term, level, coding)
            effects.append(effect.model_copy(update=values))
        differences += [contrast - contrasts[0] for contrast in contrasts[1:]]

    return {"subgroups": effects, "interaction": _joint_test(np.array(differences), estimates) if differences else None}


def of_small_cells(
    model: RegressionModel, coding: Coding, effects: list[SubgroupEffect], small: SmallCells
) -> Iterator[str]:
    """Yield a name for each of the subgroups' estimates that rests on a small cell."""
    names = [term.name for term in coding.terms[model.has_intercept :]]
    for effect in effects:
        compared = coding.compared(model.design.parts[names.index(effect.term)])
        compared[effect.by] = [(model.design.columns[effect.by].values or []).index(effect.subgroup)]
        if effect.estimate is not None and small.among(compared, coding):
            yield f"{effect.term} in {effect.by}={effect.subgroup}"


def _count_fields(cells: ColumnCounts, of: ColumnSpec, term: Term, level: int, coding: Coding) -> dict[str, int | None]:
    """Return the rows and events of the two values that a term compares within a subgroup, or those of the subgroup."""
    if of.values is None:
        return cells.fields(level, level) | {"reference_rows": None, "reference_events": None}
    first = level * len(of.values)
    return cells.fields(first + of.values.index(term.value or ""), first + coding.reference(of.name))


def _is_estimable(contrast: Floats, model: RegressionModel, stage: Fitting, estimates: Estimates) -> bool:
    """Return whether a sum of coefficients is finite, and does not depend on which collinear term was left out.

    If a subgroup has only one treatment, the remaining coefficients describe other subgroups than their names say.
    """
    relations = newton.relations(estimates.fit, estimates.information)[~stage.coding.dropped]
    scaled = contrast @ model.units(stage)
    is_ambiguous = np.abs(relations @ scaled) > newton.NEGLIGIBLE * np.abs(scaled).max()

    # If the reference subgroup has no events, the other effects are finite sums of infinite coefficients. The huge
    # variances of these then cancel.
    covariance = estimates.fit.covariance
    infinite = model.units(stage)[estimates.fit.unbounded & (contrast != 0)]
    is_infinite = any(
        scaled @ covariance @ scaled > newton.NEGLIGIBLE * (line @ covariance @ line) for line in infinite
    )
    return not (is_ambiguous.any() or is_infinite)


def _joint_test(tested: Floats, estimates: Estimates) -> InteractionTest | None:
    """Return the test of whether some sums of coefficients are all 0. `tested` has the shape (sums, terms)."""
    precision = newton.inverse(tested @ estimates.covariance @ tested.T, np.ones(len(tested), np.bool_))
    if precision is None:
        return None
    sums = tested @ estimates.beta
    statistic = float(sums @ precision @ sums)
    p = wald_p(statistic, len(tested), estimates.freedom)
    return InteractionTest(
        chi_square=statistic, degrees_of_freedom=len(tested), p=p, residual_freedom=estimates.freedom
    )
