"""Validates a run's result when the run completes: takes the masked totals that it needs, and stores the document."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from metisfl.api.documents import ValidationDocument
from metisfl.metrics.validation import CROSSED, SITES, SUBGROUPS, Shapes, ValidationSums, added, with_merged_subgroups
from metisfl.secure_aggregation.roster import alias_of
from metisfl.sites.floors import MIN_COUNT
from metisfl.spec import FederationSpec
from metisfl.spec.derived import subgroup_values
from metisfl.spec.termination import MetricSource
from metisfl.text import listed
from metisfl.wire.input_names import CLASSES
from metisfl.wire.masked_validation import ValidationQuestion
from metisfl_controller.conductor.masked_metrics import MaskedMetrics, NoTotalError
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.validations import ValidationParts
from metisfl_reports.validation.building import site_rows, validation_of
from metisfl_reports.validation.subgroups import merged_by_sites


async def validate_result(version: int, spec: FederationSpec, committed: CommittedState, masked: MaskedMetrics) -> None:
    """Store the validations of the result `version` by learners and by evaluators. A private study has none."""
    if spec.differential_privacy is not None:
        return
    history = committed.store.history
    earlier = await committed.in_store(partial(history.validations, version))
    finished = {document.source for document in earlier if document.overall}
    for source in MetricSource:
        parts = await committed.in_store(partial(history.validation_parts, version, source))
        if parts is not None and source not in finished:
            validation = _Validation(version, source, spec, parts, masked)
            document = await validation.document(committed.input_names.names(CLASSES))
            await committed.in_store(partial(committed.store.record_validation, version, document))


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
            sites=site_rows(parts.sites, parts.site_count),
        )
        try:
            sums = await self._overall()
        except NoTotalError as error:
            return document.model_copy(update={"notes": [f"the metrics of all sites have no intervals: {error}"]})

        groups: list[list[int]] = []
        values = subgroup_values(table)
        try:
            if values:
                sums, groups = await self._with_subgroups(sums, values)
        except NoTotalError as error:
            document = document.model_copy(update={"notes": [f"there are no subgroups: {error}"]})
        try:
            return validation_of(document, sums, values, groups)
        except (ValueError, LookupError, ArithmeticError) as error:  # A site's wrong sums must not cost the model.
            return document.model_copy(update={"notes": [f"there are no intervals, as the sums are invalid: {error}"]})

    async def _overall(self) -> ValidationSums:
        """Return the total without subgroups, but with the masked sites that have each. Raises NoTotalError."""
        parts, offer = self.parts, self.parts.offer
        if not offer.shapes:
            sites = listed(parts.lacking, 3) or "a site"
            needed = "a policy needs `intervals: true`, and `calibration` in `maskedMetrics`"
            raise NoTotalError(f"{sites} offered no sums, or those of another model; {needed}")
        shapes = {name: shape for name, shape in offer.shapes.items() if not name.startswith(SUBGROUPS)}
        plain = {name: offer.sums[name] for name in shapes if offer.sums}
        if not parts.keeping:
            return plain
        if self.source is MetricSource.EVALUATORS:
            raise NoTotalError("evaluators have no masks, and not all sites allow metricDetails")
        presence = {SITES: offer.shapes[SITES]} if SITES in offer.shapes else {}
        total = await self._masked_total(shapes | presence)
        return {**total, **(added([total, plain]) if plain else {})}

    async def _with_subgroups(
        self, overall: ValidationSums, values: list[tuple[str, str]]
    ) -> tuple[ValidationSums, list[list[int]]]:
        """Add the sums of subgroups, and return them with the values in each. Raises NoTotalError."""
        offer = self.parts.offer
        if offer.shapes.get(SITES) != [len(values)]:
            raise NoTotalError("a site offered no sums for them; a policy needs `subgroups: true`")
        plain = {name: sums for name, sums in offer.sums.items() if name.startswith(SUBGROUPS)}
        if not self.parts.keeping:
            is_masked = self.spec.scheme.facts.masked and self.source is MetricSource.LEARNERS
            groups = merged_by_sites(values, plain[SITES].tolist(), self.masked.least_sites if is_masked else 1)
            return {**overall, **with_merged_subgroups(plain, groups)}, groups

        groups = merged_by_sites(values, overall[SITES].tolist(), self.masked.least_sites)
        shapes = {name: [len(groups), *shape[1:]] for name, shape in offer.shapes.items() if name.startswith(SUBGROUPS)}
        shapes[CROSSED][1] = len(groups)
        total = await self._masked_total(shapes, groups)
        if plain:
            plain = with_merged_subgroups(plain, groups)
        return {**overall, **{name: sums + plain.get(name, 0) for name, sums in total.items()}}, groups

    async def _masked_total(self, shapes: Shapes, groups: Sequence[list[int]] = ()) -> ValidationSums:
        sites = set(self.parts.keeping)
        question = ValidationQuestion(self.version, sorted(map(alias_of, sites)), shapes, groups)
        try:
            return await self.masked.total_of_result(self.version, self.spec, sites, question)
        except NoTotalError as error:
            raise NoTotalError(f"sites send their sums only in a masked total, and {error}") from error
