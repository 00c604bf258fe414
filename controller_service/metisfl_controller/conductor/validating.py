"""Validates a run's result when the run completes: takes the masked totals that it needs, and stores the document."""

from collections.abc import Set
from dataclasses import dataclass
from functools import partial

import numpy as np

from metisfl.api.documents import ValidationDocument
from metisfl.metrics import roc
from metisfl.metrics.bounds import bounded_names
from metisfl.metrics.validation import (
    FINE,
    MOMENTS,
    PAIRS,
    RISKS,
    SCORES,
    SITES,
    SIZES,
    SUBGROUPS,
    Grouping,
    ValidationSums,
    shapes_of,
    with_merged_subgroups,
)
from metisfl.secure_aggregation.roster import alias_of
from metisfl.sites.floors import MIN_COUNT
from metisfl.spec import FederationSpec
from metisfl.spec.derived import subgroup_values
from metisfl.spec.termination import MetricSource
from metisfl.text import listed
from metisfl.wire.input_names import CLASSES
from metisfl.wire.masked_validation import ValidationQuestion
from metisfl_controller.conductor.masked_metrics import MaskedMetrics, NoTotalError
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.store import Store
from metisfl_controller.state.validations import ValidationParts
from metisfl_reports.validation.building import site_rows, validation_of
from metisfl_reports.validation.subgroups import Values, merged_by_persons, merged_by_sites
from metisfl_reports.validation.widening import widened


async def validate_result(
    version: int, spec: FederationSpec, store_thread: StoreThread, model_format: ModelFormat, masked: MaskedMetrics
) -> None:
    """Store the validations of the result `version` by learners and by evaluators. A private study has none."""
    if spec.differential_privacy is not None:
        return
    earlier = await store_thread.read(lambda history: history.validations(version))
    finished = {document.source for document in earlier if document.overall}
    for source in MetricSource:
        parts = await store_thread.read(partial(HistoryReader.validation_parts, version=version, source=source))
        if parts is not None and source not in finished:
            validation = _Validation(version, source, spec, parts, masked)
            document = await validation.document(model_format.input_names.names(CLASSES))
            details = await store_thread.read(partial(HistoryReader.details, version=version, source=source))
            if details is not None and bounded_names(details.metrics):
                document = widened(document, details.known.metrics, details.extremes)
            await store_thread.run(partial(Store.record_validation, version=version, document=document))


@dataclass
class _Validation:
    version: int
    source: MetricSource
    spec: FederationSpec
    parts: ValidationParts
    masked: MaskedMetrics

    async def document(self, classes: tuple[str, ...]) -> ValidationDocument:
        parts, offer, table = self.parts, self.parts.offer, self.spec.derived_table
        document = ValidationDocument(
            source=self.source,
            examples=parts.examples,
            site_count=parts.site_count,
            has_persons=offer.has_persons,
            min_count=max(table.min_count if table else MIN_COUNT, offer.min_count),
            classes=list(classes),
            group_labels=self.spec.group_labels or None,
            sites=site_rows(parts.sites, parts.site_count),
        )
        values = subgroup_values(table)
        try:
            sums = await self._overall()
            try:
                of_subgroups, grouping = await self._subgroups(values, document.min_count)
            except NoTotalError as error:
                return validation_of(document.with_note(f"there are no subgroups: {error}"), sums)
            return validation_of(document, {**sums, **of_subgroups}, values, grouping)
        except NoTotalError as error:
            return document.with_note(f"the metrics of all sites have no intervals: {error}")
        except (ValueError, LookupError, ArithmeticError) as error:  # A site's wrong sums must not cost the model.
            return document.with_note(f"there are no intervals, as the sums are invalid: {error}")

    async def _overall(self) -> ValidationSums:
        """Return the total without subgroups. Raises NoTotalError."""
        if not self.parts.offer.shapes:
            sites = listed(self.parts.lacking, 3) or "a site"
            needed = (
                "an external site needs a policy with `intervals: true`, and `calibration` in `maskedMetrics`; "
                "if its policy lists `metrics`, the site's log names those that it must also allow"
            )
            raise NoTotalError(f"{sites} offered no sums, or those of another model; {needed}")
        if self.parts.keeping and self.source is MetricSource.EVALUATORS:
            raise NoTotalError("evaluators have no masks, and not all sites allow metricDetails")
        return await self._with_fine_scores(await self._total({MOMENTS, SCORES, RISKS}))

    async def _subgroups(self, values: Values, min_count: int) -> tuple[ValidationSums, Grouping]:
        """Return the sums of subgroups, merged before anything but their sizes is read. Raises NoTotalError."""
        if not values:
            return {}, ()
        if self.parts.offer.shapes.get(SITES) != [len(values)]:
            raise NoTotalError("a site offered no sums for them; a policy needs `subgroups: true`")
        sites = (await self._total({SITES}))[SITES]
        if self.parts.keeping:  # The other learners' sums can be subtracted, so they hide no site.
            sites = sites - self.parts.offer.sums.get(SITES, 0)
        is_masked = self.spec.scheme.facts.masked and self.source is MetricSource.LEARNERS
        grouping = merged_by_sites(values, sites, self.masked.least_sites if is_masked else 1)
        grouping = merged_by_persons(grouping, (await self._total({SIZES}, grouping))[SIZES], min_count)
        sums = await self._total({SUBGROUPS + MOMENTS, SUBGROUPS + SCORES, PAIRS}, grouping)
        return await self._with_fine_scores(sums, SUBGROUPS, grouping), grouping

    async def _with_fine_scores(
        self, sums: ValidationSums, prefix: str = "", grouping: Grouping = ()
    ) -> ValidationSums:
        """Add the fine histograms to a total. They say more about single examples, so only an AUC's need opens them."""
        if prefix + FINE in self.parts.offer.shapes and roc.are_coarse(sums[prefix + SCORES]):
            return {**sums, **await self._total({prefix + FINE}, grouping)}
        return sums

    async def _total(self, names: Set[str], grouping: Grouping = ()) -> ValidationSums:
        """Return the total of those of these sums that all learners offer, merged by `grouping`."""
        offer, sites = self.parts.offer, set(self.parts.keeping)
        plain = {name: offer.sums.get(name, np.zeros(shape)) for name, shape in offer.shapes.items() if name in names}
        plain = with_merged_subgroups(plain, grouping)
        if not sites:
            return plain
        question = ValidationQuestion(self.version, sorted(map(alias_of, sites)), shapes_of(plain), grouping)
        try:
            masked = await self.masked.total_of_result(self.version, self.spec, sites, question)
        except NoTotalError as error:
            raise NoTotalError(f"sites send their sums only in a masked total, and {error}") from error
        return {name: plain[name] + masked[name] for name in plain}
