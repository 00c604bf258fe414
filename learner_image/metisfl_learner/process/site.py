"""Reads the files with which a site restricts its learner."""

from typing import TYPE_CHECKING

from metisfl import logs
from metisfl.sites.budget_file import RecordError
from metisfl.sites.earlier_studies import EarlierStudies
from metisfl.sites.record import Record, limits_of
from metisfl.sites.settings import SiteSettings
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.budgets import Budgets, SiteBudget
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.identity_files import read_identities
from metisfl_learner.privacy.ledger import Ledger, SiteChoices
from metisfl_learner.privacy.record import SiteRecord
from metisfl_learner.privacy.safeguards import Safeguards
from metisfl_learner.process.settings import Settings

if TYPE_CHECKING:
    from metisfl.sites.policy import PolicySpec
    from metisfl_learner.privacy.approval import Approval


def site_gate(settings: Settings) -> Gate:
    """Return the gate that applies the site's policy, keys and budgets. Raises FatalError."""
    policy, approval = _read_policy(settings)
    identities = None
    if settings.identity is not None and settings.peers is not None:
        identities = read_identities(settings.identity, settings.peers)

    has_policy = policy is not None
    is_external = settings.outcome_file is not None and not settings.group_member
    consent = settings.allows_plain_updates if is_external else None
    choices = SiteChoices(settings.entrypoint, settings.parameters, settings.command, settings.confinement, consent)
    ledger_dir = settings.state_dir if settings.ledger or has_policy else None
    ledger = Ledger(ledger_dir, required=has_policy, site=choices)

    record = _open_record(settings, policy)
    site_budget = _site_budget(settings, policy, record)
    dataset = None if settings.group_member else record  # The learners of a group have different rows.
    budgets = None if settings.state_dir is None else Budgets(settings.state_dir, site_budget, dataset)

    earlier_studies = EarlierStudies()
    if is_external and settings.state_dir:
        earlier_studies = EarlierStudies.read(settings.state_dir)
    site = SiteSettings(
        policy,
        settings.parameters,
        is_external=is_external,
        # The bundle of an approved offer is the coordinator's, whatever it says.
        is_behind_aggregator=settings.behind_aggregator and approval is None,
        is_group_member=settings.group_member,
        is_group_masked=settings.group_masked,
        earlier_studies=earlier_studies,
        allows_plain_updates=settings.allows_plain_updates,
        allows_metric_details=settings.allows_metric_details,
        allows_model_statistics=settings.allows_model_statistics,
        allows_similar_rows=settings.allows_similar_rows,
        share_metrics=settings.share_metrics,
        share_sums=settings.share_sums,
        share_errors=settings.share_errors,
    )
    return Gate(
        site,
        ledger,
        budgets,
        Safeguards(identities, settings.state_dir, settings.model_key),
        # The aggregator counts the tasks of its group.
        record=SiteRecord() if settings.group_member else record,
        row_record=record.record,
        file_record=_file_record(settings, policy) if is_external or settings.group_member else record.record,
        approval=approval,
        state_dir=settings.state_dir,
    )


def check_entrypoint(gate: Gate, settings: Settings) -> None:
    """Raise PolicyError if the site's policy does not allow the entrypoint. An aggregator is always allowed: the class
    of its learners is checked before they start."""
    if settings.policy is not None:
        from metisfl.federation.groups import ENTRYPOINT as AGGREGATOR

        if settings.entrypoint != AGGREGATOR:
            gate.accept_entrypoint(settings.entrypoint)


def _read_policy(settings: Settings) -> tuple[PolicySpec | None, Approval | None]:
    """Return the policy and the approval in the site's policy file, or None for what is missing. Raises FatalError."""
    if settings.policy is None:
        return None, None
    # Imported only here, because learners start faster without pydantic.
    from metisfl.sites.policy import read_policy_file
    from metisfl.spec import SpecError
    from metisfl_learner.privacy.approval import Approval

    try:
        file = read_policy_file(settings.policy)
    except SpecError as error:
        raise FatalError(ExitCode.SETTINGS, f"{settings.policy}: {'; '.join(error.problems)}") from error
    if settings.group_member or file.approved is None:
        return file.spec, None
    return file.spec, Approval(file.approved, settings.parameters)


def _open_record(settings: Settings, policy: PolicySpec | None) -> SiteRecord:
    """Open the record of the data set that the policy names. Without a policy, tasks are only counted in memory.

    An unusable record raises FatalError if a limit of the policy needs it, and otherwise only causes a warning.
    """
    if policy is None:
        return SiteRecord()
    assert settings.state_dir is not None
    limits = limits_of(policy.for_members() if settings.group_member else policy)
    try:
        if settings.budget_dir is None:
            raise RecordError("there is no home directory")
        record = Record(settings.budget_dir, policy.dataset)
        source = record.attach(settings.state_dir, limits, member=settings.group_member)
        return SiteRecord(record, source)
    except RecordError as error:
        problem = f"the data set's record, whose folder METISFL_BUDGET_DIR sets, cannot be used: {error}"
        if limits:
            raise FatalError(ExitCode.SETTINGS, problem) from error
        logs.logger(__name__).warning("%s. This policy has no limit that needs it, so the learner continues", problem)
        return SiteRecord()


def _file_record(settings: Settings, policy: PolicySpec | None) -> Record | None:
    """Return the record in which a site keeps the files that have given exact sums, with or without a policy."""
    folder = settings.budget_dir or (settings.state_dir and settings.state_dir / "budgets")
    return Record(folder, policy.dataset if policy else None) if folder else None


def _site_budget(settings: Settings, policy: PolicySpec | None, record: SiteRecord) -> SiteBudget | None:
    if policy is None or (budget := policy.differential_privacy) is None:
        return None
    epsilon = float(budget.max_epsilon)
    delta = float(budget.delta)
    return SiteBudget(record, epsilon, delta, members=settings.group_member, person=policy.protected_person)
