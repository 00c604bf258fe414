"""Resolves a site's policy, floors and options into the rules that hold for a study, without I/O.

This module alone decides which of the three applies. The policy comes first. Where it is silent, an external site has
the floors, and needs an option to consent. A study's own learners have no floors, and need no consent.
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.floors import FLOORS, MIN_COUNT, MIN_EXAMPLES, NO_FLOORS, Floors, is_strong
from metisfl.sites.settings import SiteSettings
from metisfl_learner.privacy.no_policy import NoPolicy
from metisfl_learner.privacy.rules import PolicyRules
from metisfl_learner.terms import Terms

if TYPE_CHECKING:
    from metisfl.sites.policy import PolicySpec


@dataclass(frozen=True, kw_only=True)
class SiteRules:
    """What a learner may send, and what it must refuse. Every learner has such rules, and `resolve` creates them."""

    policy: PolicyRules
    """The checks of what the policy states. Without a policy file, they refuse nothing. Masks lift none of them."""

    has_floors: bool
    floors: Floors
    """The floors of the limits that the policy omits, which `floors.py` checks. Masks or noise lift some of them."""

    plain_updates: bool
    """Whether updates and the sums of analyses may leave without masks, encryption or the learner's own noise."""

    metric_details: bool
    """Whether the counts behind pooled metrics may leave without masks."""

    model_statistics: bool
    """Whether the initial model may have statistics of the site's own examples, such as the means of a scaler."""

    intervals: bool
    """Whether the sums behind the intervals of a result may leave."""

    fine_tuning: bool
    """Whether a training may change more than the linear head of a text encoder."""

    language_models: bool
    """Whether a study may fetch a language model, and train it to write the site's texts."""

    texts_need_person: bool
    """Whether a study that trains on texts or conversations must say which person each is about."""

    imports_analyses: bool
    """Whether a federation may name the code of a custom analysis. A policy must also list it."""

    reports_units: bool
    """Whether the controller may hear in which columns the site's values lie far from the others'."""

    share_metrics: bool
    share_sums: bool
    """See `SiteSettings`."""

    hides_sizes: bool
    """Whether the learner keeps the numbers of its unused rows and of its batches to itself."""

    min_count: int
    """The site's own `table.minCount`, below which it hides the counts in its metrics."""

    min_persons: int
    """The fewest held-out persons behind a metric. Masked metrics lift the floor, but not a policy's own limit."""

    min_row_difference: int
    """Two sets of rows are similar if they differ by fewer persons than this, or than the study's `table.minCount`."""

    refuses_similar_files: bool
    """Whether exact sums are refused if the site's file is similar to one that has given some before."""

    pools_below: int
    """In a category with `other`, the values of fewer persons than this count as `other`. With 0, none do."""

    checks_other_values: bool
    """Whether a study is refused if such pooling would falsify it."""

    counts_statistics: bool
    """Whether the questions for statistics are checked and counted in the data set's record."""

    logs_requests: bool
    """Whether the log shows the parameters and training settings that a federation chooses, as no policy limits
    them."""

    @property
    def min_examples(self) -> int:
        """The fewest examples behind what leaves without masks or noise."""
        return self.policy.min_examples or self.floors.min_examples

    def trusts_noise(self, budget: pb.DifferentialPrivacy | None) -> bool:
        """Return whether the learner's noise protects what it sends. A policy's own budget says how much does."""
        has_own_budget = self.policy.spec.differential_privacy is not None
        return budget is not None and (has_own_budget or is_strong(budget))


def resolve(site: SiteSettings, terms: Terms | None = None) -> SiteRules:
    """Return the rules of a site. The `terms` say whether the study is one of its `earlier_studies`, and whether it
    masks metrics."""
    defaults = _without_policy(site, terms)
    return defaults if site.policy is None else _with_policy(site, site.policy, defaults)


def _without_policy(site: SiteSettings, terms: Terms | None) -> SiteRules:
    # Behind a site's aggregator, that is the site's link to the federation, and checks the terms.
    is_link = site.is_external and not site.is_behind_aggregator
    uids = () if terms is None else (terms.federation_uid, *terms.earlier_uids)
    parameters = {} if terms is None else terms.parameters
    has_floors = is_link and not site.earlier_studies.include(uids, parameters, site.own_parameters)
    # Release 0.11.0 had no language models, so only its studies of tables can go on without a person.
    is_earlier_table = bool(terms and terms.table) and not site.earlier_studies.until_0_11.isdisjoint(uids)
    floors = FLOORS if has_floors else NO_FLOORS
    # A site's aggregator sees neither rows nor what a model has of them, so the learners behind it check that.
    guards_rows = has_floors or site.is_group_member or site.is_behind_aggregator
    counts_persons = (has_floors or site.is_group_member) and not (terms and terms.masks_metrics)
    return SiteRules(
        policy=PolicyRules(NoPolicy(), site.own_parameters, reserves_table_options=False),
        has_floors=has_floors,
        floors=floors,
        plain_updates=site.allows_plain_updates or not has_floors,
        metric_details=site.allows_metric_details or not has_floors,
        model_statistics=site.allows_model_statistics or not guards_rows,
        intervals=not site.is_external,
        fine_tuning=not has_floors,
        language_models=not is_link,
        texts_need_person=is_link and not is_earlier_table,
        imports_analyses=not site.is_external,
        reports_units=site.share_errors,
        share_metrics=site.share_metrics,
        share_sums=site.share_sums,
        hides_sizes=False,
        min_count=floors.min_count,
        min_persons=MIN_EXAMPLES if counts_persons else 0,
        min_row_difference=MIN_COUNT if guards_rows else 1,
        refuses_similar_files=guards_rows and not site.allows_similar_rows,
        # A site's aggregator sees no rows, so the learners that it has started pool their rare values.
        pools_below=MIN_COUNT if has_floors or site.is_group_member else 0,
        checks_other_values=has_floors,
        counts_statistics=False,
        logs_requests=True,
    )


def _with_policy(site: SiteSettings, whole_policy: PolicySpec, defaults: SiteRules) -> SiteRules:
    """Return the rules of a site with a policy. `defaults` are those that it would have without one."""
    if site.is_group_member:
        policy = whole_policy.for_members()
        checks = PolicyRules.of_member(whole_policy)
    else:
        policy = whole_policy
        checks = PolicyRules(policy, site.own_parameters)
    table = policy.table_or_default
    floors = defaults.floors.omitted_by(policy)
    return SiteRules(
        policy=checks,
        has_floors=defaults.has_floors,
        floors=floors,
        plain_updates=_stated_or(policy.plain_updates, defaults.plain_updates),
        metric_details=_stated_or(policy.metric_details, defaults.metric_details),
        model_statistics=_stated_or(whole_policy.model_statistics, defaults.model_statistics),
        intervals=bool(policy.intervals),
        fine_tuning=table.fine_tuning or defaults.fine_tuning,
        language_models=policy.language_models or defaults.language_models,
        texts_need_person=defaults.texts_need_person and not policy.unrelated_texts,
        imports_analyses=True,
        reports_units=bool(table.report_units),
        share_metrics=site.share_metrics,
        share_sums=site.share_sums,
        hides_sizes=True,
        min_count=table.min_count or floors.min_count,
        min_persons=_stated_or(whole_policy.min_examples, defaults.min_persons),
        # Without a minimum of the site's own, a study could switch the comparison off with its `table.minCount`.
        min_row_difference=table.min_count or MIN_COUNT,
        refuses_similar_files=policy.row_sets != "Warn"
        and (policy.refuses_similar_rows or defaults.refuses_similar_files),
        pools_below=0 if table.other_values else max(1, _stated_or(table.min_count, defaults.pools_below)),
        checks_other_values=not table.other_values,
        counts_statistics=True,
        logs_requests=False,
    )


def _stated_or[Value](stated: Value | None, default: Value) -> Value:
    return default if stated is None else stated
