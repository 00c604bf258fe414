"""All that a steward reads about one study before deciding, and its form for a terminal."""

import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from metisfl.exits import POLICY_REFUSAL
from metisfl.sites.comparison import Comparison
from metisfl.sites.policy import PolicySpec
from metisfl_site.confinement.gaps import NOT_CONFINED, Gap
from metisfl_site.offers import OfferError, allowed_columns, confining, limits, review, row_sets
from metisfl_site.offers.accounts import decision_line
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.format.offer import Offer
from metisfl_site.offers.journal import DECISIONS, Entry
from metisfl_site.offers.settings import Dataset, Site
from metisfl_site.offers.studies import UNDER_WAY, State, Study, labels
from metisfl_site.offers.text import summary
from metisfl_site.offers.text.leaving import leaving


@dataclass(frozen=True)
class Reading:
    """What a steward reads about a study.

    `earlier` is the approved offer to compare with. `decisions` are those about studies with this name or this code.
    """

    site: Site
    study: Study
    label: str
    state: State
    remark: str
    can_approve: bool
    dataset: Dataset
    earlier: Offer | None
    decisions: list[Entry]
    conflicts: list[review.Lack]
    lacking: list[review.Lack]
    warnings: list[review.Lack]
    """What does not prevent an approval, but may expose single rows or stop the study."""

    demands: list[limits.Demand]
    packages: list[str]
    similar_rows: list[str]
    preview: row_sets.Preview
    rights: list[str]
    gaps: list[Gap] | None
    """The gaps of the study's confinement, or None if it would not be confined."""

    @classmethod
    def of(cls, folder: SiteFolder, site: Site, study: Study) -> Reading:
        """Review a study. This takes seconds, because it reads the site's table. Raises OfferError and OSError."""
        offer = study.offer
        now = datetime.now(UTC)
        served = folder.is_served()
        state = study.state(now, served=served)
        remarks = [study.remark(now, served=served)]
        code_digest = offer.code_digest

        entries = []
        try:
            folder.record(study.key)
            entries = folder.entries()
        except (OfferError, OSError) as error:
            remarks.append(f"earlier decisions are not shown: {error}")

        can_approve = "approve" in study.commands(now) and state not in UNDER_WAY
        refusals = review.conflicts(folder, site, offer, started=study.has_started)
        unbound_columns = review.unbound_columns(folder, site, offer)
        unusable = review.unusable_environment(folder, site, offer)
        conflicts = [*(review.Lack(refusal, refusal) for refusal in refusals), *unbound_columns, *unusable]

        # Describe what the study may do at this site.
        gaps = confining.gaps_of(site, offer.terms, folder) if site.spec.confines else None
        is_confined = gaps is not None and Gap.FILES not in gaps
        rights = [summary.ONLY_BUILT_IN] if offer.is_built_in else list(confining.rights(gaps))
        rights += _past_confinement_lines(study)
        if not unbound_columns:
            rights += _about_copy(folder, site, offer, is_confined=is_confined)

        dataset = site.spec.datasets.get(offer.terms.dataset)
        findings = review.data_findings(folder, site, offer)
        warnings = [finding for finding in findings if finding.is_warning]
        demands: list[limits.Demand] = []
        if dataset is not None and not study.has_started:
            if (values := offer.rule_values) is not None:
                doubts = review.doubts_about_rule(dataset.policy, offer.terms, values)
                warnings += [review.Lack(f"policy {doubt}", f"policy {doubt}") for doubt in doubts]
            with suppress(OfferError):  # A record that cannot be read is among the conflicts.
                demands += limits.demands(offer.terms, limits.of_dataset(folder, site, offer.terms.dataset))

        decisions = [entry for entry in entries if entry.kind in DECISIONS]
        return cls(
            site=site,
            study=study,
            label=labels(folder.studies()[0])[study.key],
            state=state,
            remark="; ".join(filter(None, remarks)),
            can_approve=can_approve,
            dataset=dataset or Dataset(),
            earlier=review.closest(offer, folder.approved()),
            decisions=[entry for entry in decisions if entry.name == study.name or entry.code == code_digest],
            conflicts=conflicts,
            lacking=[finding for finding in findings if not finding.is_warning],
            warnings=warnings,
            demands=demands,
            packages=["the whole environment"] if unusable else review.missing_packages(folder, site, offer),
            similar_rows=review.similar_rows(folder, site, offer),
            preview=row_sets.preview(folder, site, offer) if can_approve and not conflicts else row_sets.Preview(),
            rights=rights,
            gaps=gaps if is_confined else None,
        )

    def lines(self, folder: SiteFolder, *, whole: bool) -> Iterator[str]:
        """Yield lines for a terminal; with `whole`, all of the code. Every line must pass through `summary.escaped`."""
        offer = self.study.offer
        earlier = self.earlier
        # The code comes first, so that the summary remains on the screen.
        yield from summary.code(offer, earlier, whole=whole)
        yield ""
        yield f"Study {self.label}: {self.state}; offered on {offer.issued:%Y-%m-%d}, until {offer.expires:%Y-%m-%d}"
        if self.remark:
            yield f"  {self.remark}"
        if field := self._refusing_field():
            setting = f"spec.datasets.{offer.terms.dataset}.policy.{field}"
            yield f"  to allow this, change {setting} in site.yaml, and run `metisfl site resume {self.label}`"
        yield from (f"  {line}" for line in self.similar_rows)
        if offer.statement:
            yield from (f"  {label:<12} {text}" for label, text in offer.statement.rows())
        yield from summary.asked(offer, folder.parameters(self.dataset))
        if earlier is not None and (changed := summary.changed_terms(offer.terms, earlier.terms)):
            yield f"Settings that differ from those approved for {earlier.terms.study}: {', '.join(changed)}"
        if self.decisions:
            yield "The last decisions about this name or this code:"
            yield from (f"  {decision_line(entry)}" for entry in self.decisions[-5:])
        yield "What leaves this site:"
        yield from leaving(offer.terms, self.dataset)
        yield from self._problem_lines()
        yield ""
        yield from self.rights
        if self.state is State.ENDED and (comparison := Comparison.read(folder.workplace(self.study.key))):
            yield from _section("The result at this site", list(comparison.lines()))
        if self.can_approve:
            yield self._how_to_approve(folder)
        else:
            yield f"Digest: {offer.short_digest}; id: {self.study.id}; files: {folder.workplace(self.study.key)}"

    def _refusing_field(self) -> str | None:
        """Return the field of the data set's policy that has stopped the study. The learner names it as `spec.NAME`."""
        named = re.search(rf"{POLICY_REFUSAL}, spec\.((\w+)[\w.]*):", self.remark)
        fields = {field.alias for field in PolicySpec.model_fields.values()}
        return named[1] if named and self.state is State.REFUSED and named[2] in fields else None

    def _problem_lines(self) -> Iterator[str]:
        conflicts = [conflict.detail for conflict in self.conflicts]
        yield from _section("Conflicts with the policy", conflicts + self.preview.lines())
        title = "Problems with the data"
        if self.lacking and not self.study.offer.terms.analyses:
            title += ", as the file is"  # The study's own code may prepare it.
        yield from _section(title, [lack.detail for lack in self.lacking])
        if warnings := [*self.preview.similar_rows, *self.preview.table_warnings]:
            yield from _section("If it is approved, its learner will answer despite these warnings", warnings)
        yield from _section("Missing packages", self.packages)
        if self.demands:
            yield from _section("Limits of the data set", [demand.text for demand in self.demands])
        if self.warnings:
            title = "Consider before approving" if self.can_approve else "Warnings about this study"
            yield from _section(title, [warning.detail for warning in self.warnings])

    def _how_to_approve(self, folder: SiteFolder) -> str:
        command = f"metisfl site approve {self.label} {self.study.offer.short_digest}"
        where = "" if folder.root == Path.cwd() else f" --dir {shlex.quote(str(folder.root))}"
        if self.preview.refused:
            return f"To approve it with an exception for these rows: {command} {row_sets.OPTION}{where}"
        if self.conflicts:
            return f"It cannot be approved while it conflicts with the policy. Afterwards: {command}{where}"
        return f"To approve: {command}{where}"


def _section(title: str, lines: list[str]) -> Iterator[str]:
    yield f"{title}:" if lines else f"{title}: none"
    yield from (f"  {line}" for line in lines)


def _about_copy(folder: SiteFolder, site: Site, offer: Offer, *, is_confined: bool) -> Iterator[str]:
    """Yield the lines that describe the copy of the allowed columns, if the study's code gets one."""
    columns = allowed_columns.of_study(site, offer)
    if columns is None:
        return
    names_by_column = allowed_columns.locate(folder.parameters(site.spec.datasets[offer.terms.dataset]), columns)
    present = [name for names in names_by_column for name in names]
    yield f"The code gets a copy of the table with only the allowed columns: {', '.join(present)}."
    absent = sorted(set(columns) - set(present))
    if absent:
        yield f"The policy also lists columns that the table does not have: {', '.join(absent)}."
    if offer.terms.table is None and not all(names_by_column):
        yield "Check that the code finds columns by their headings, because their positions can differ in the copy."
    if not is_confined:
        yield "As it is not confined, it could still open the original."


def _past_confinement_lines(study: Study) -> Iterator[str]:
    if study.has_started and study.progress is not None:
        yield f"This study has run {'; and '.join(study.progress.confinements or [NOT_CONFINED])}."
