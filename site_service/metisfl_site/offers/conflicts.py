"""Applies a site's policy to the terms of an offer, before anything runs."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from metisfl.exits import POLICY_REFUSAL
from metisfl.federation.terms import differential_privacy_of, training_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicySpec, TablePolicy
from metisfl.sites.record import Record, limits_of
from metisfl.sites.settings import SiteSettings
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.studies import analyses_json
from metisfl.wire.transport import Transport
from metisfl_learner.learner import PartitionPlace
from metisfl_learner.privacy import floors
from metisfl_learner.privacy.analyses import check_analyses
from metisfl_learner.privacy.rules import PolicyError, PolicyRules, check_never_private
from metisfl_learner.privacy.site_rules import SiteRules, resolve
from metisfl_learner.terms import Terms
from metisfl_site.offers import limits


def conflicts(
    policy: PolicySpec,
    study: StudyTerms,
    own_parameters: Mapping[str, str],
    rule_values: Sequence[str] | None = None,
    *,
    gradient_steps: bool = False,
) -> list[str]:
    """Return the reasons for which a learner with this policy would refuse the study, when it joins or later.

    `rule_values` has the names of the values that the study's rule is known to give. `gradient_steps` says whether the
    study takes them. The size of the site's data, its floors and the limits that it has already used are not
    considered.
    """
    # A check ends at its first conflict, so the fields of the policy are also applied one by one.
    checks: list[Callable[[], None]] = []
    for part in (policy, *(_single_field_policy(policy, name) for name in sorted(policy.model_fields_set))):
        checks += _checks(resolve(SiteSettings(part, own_parameters, is_external=True)), study, whole=part is policy)
    checks += [partial(PolicyRules(policy).check_received_values, [pb.Value(name=name)]) for name in rule_values or ()]
    if gradient_steps and study.trains:
        checks.append(PolicyRules(policy).check_gradient_step)
    return _reasons(checks)


def beyond_floors(site: SiteSettings, study: StudyTerms, *, gradient_steps: bool) -> list[str]:
    """Return the reasons for which a site would refuse the study because of its floors, or for lack of consent."""
    terms = replace(learner_terms(study), parameters=study.parameters)
    rules = resolve(site, terms)
    checks = list(floors.checks(rules, terms))
    if study.trains and not gradient_steps:
        checks.append(partial(floors.check_fine_tuning, rules, terms))
    examples = floors.examples_in_steps(training_of(study.training, 0).message(), is_gradient_step=gradient_steps)
    if study.trains and examples is not None:
        checks.append(partial(floors.check_examples, rules, terms, examples))
    return _reasons(checks)


def _reasons(checks: Sequence[Callable[[], None]]) -> list[str]:
    reasons = []
    for check in checks:
        try:
            check()
        except PolicyError as error:
            reasons.append(_reason(error))
    return list(dict.fromkeys(reasons))


def _reason(error: PolicyError) -> str:
    return str(error).removeprefix(f"{POLICY_REFUSAL}, spec.")


def _single_field_policy(policy: PolicySpec, name: str) -> PolicySpec:
    """Return a policy that has only the field `name`, so that its conflicts can be found separately.

    The permissions and the rule on row sets are always kept. A privacy budget also keeps the column that identifies
    persons, on which it depends.
    """
    table = policy.table and TablePolicy(
        person=policy.table.person if name == "differential_privacy" else None,
        split_by_time=policy.table.split_by_time,
        texts=policy.table.texts,
    )
    always_kept = {"expressions": policy.expressions, "row_sets": policy.row_sets, "table": table}
    return PolicySpec(**always_kept | {name: getattr(policy, name)})


def beyond_record(policy: PolicySpec, study: StudyTerms, record: Record) -> Iterator[str]:
    """Yield a conflict for each limit that the study needs and that the data set has already used up.

    Raises RecordError.
    """
    if study.time is not None and policy.allows_time_split:
        try:
            check_never_private(record)
        except PolicyError as error:
            yield _reason(error)
    if limits_of(policy):
        yield from limits.conflicts(policy, study, limits.spent(limits.of_record(policy, record)))


def learner_terms(study: StudyTerms) -> Terms:
    """What a learner would get when it joins the study, without the parameters."""
    masks = pb.SecureAggregation(min_contributors=study.min_contributors) if study.scheme.facts.masked else None
    encryption = pb.Encryption(scheme=study.scheme.value) if study.scheme.facts.encrypted else None
    return Terms(
        learner_id="",
        federation=study.study,
        federation_uid=study.federation_uid,
        earlier_uids=(),
        parameters={},
        partition=PartitionPlace(0, 1),
        evaluator=study.evaluator,
        transport=Transport(),
        secure_aggregation=masks,
        encryption=encryption,
        differential_privacy=differential_privacy_of(study.differential_privacy),
        table=study.declaration,
        analyses=analyses_json(study.analyses),
    )


def _checks(rules: SiteRules, study: StudyTerms, *, whole: bool) -> Iterator[Callable[[], None]]:
    """Yield the checks that a learner makes. `whole` says that the rules have the whole policy, and not one field."""
    terms = learner_terms(study)
    policy = rules.policy
    yield partial(policy.check_entrypoint, study.entrypoint)
    yield partial(policy.check_terms, terms)
    if whole:  # The policy's `table` and `parameters` together decide about a parameter.
        for name, value in sorted(study.parameters.items()):
            yield partial(policy.check_terms, replace(terms, parameters={name: value}))
    if study.analyses and whole:  # A part of the policy would lack the list of analyses, and allow none.
        yield partial(check_analyses, terms, rules)
    if study.has_statistics:
        yield partial(policy.check_statistics, None)
    if study.trains:
        yield partial(policy.check_training, training_of(study.training, 0).message())
        if study.training.steps and not policy.relies_on_noise(terms.differential_privacy):
            yield partial(policy.check_steps, study.training.steps * study.training.batch_size)
