"""`metisfl join --aggregate`: an aggregator at a site, with its controller and learners, on one machine."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from metisfl.exits import POLICY_REFUSAL
from metisfl.federation.group_terms import OUTDATED_FILE, GroupTerms
from metisfl.federation.groups import ENTRYPOINT, LEARNERS
from metisfl.host.platforms import usable_processors
from metisfl.launcher.parent import python_module
from metisfl.spec import Federation, LearnerGroup
from metisfl.user_code.code_digest import code_of
from metisfl.user_code.script_command import Command
from metisfl.variables import LearnerVariable
from metisfl_driver.display.interface import Display
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.preparation import prepare_run, renew_identity
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.plan import HostSettings
from metisfl_driver.local.processes.supervisor import Launch
from metisfl_driver.local.results.outcome import FailedProcess, Outcome
from metisfl_driver.local.run import run_federation
from metisfl_driver.local.session import Limits

OTHERS = "others"
"""The group of learners on other machines of the site."""

_UNCHECKED_ROWS = (
    "the policy's limits hold only if the group's learners have no examples in common, which cannot be checked without "
    "spec.table: each learner must load only the share in context.partition_of(), or data of its own"
)
_TERMS_COMMAND = python_module("metisfl_learner.aggregator.terms")


class TermsError(Exception):
    """The aggregator could not get its group's settings from the federation.

    `code` is the exit status that a learner would have in the same situation.
    """

    def __init__(self, code: int) -> None:
        super().__init__(f"exit status {code}")
        self.code = code


@dataclass(frozen=True)
class SiteGroup:
    """The learners behind a site's aggregator."""

    entrypoint: str
    learners: int
    """The number of learners on this machine."""

    others: int
    """The maximum number of learners on other machines of the site."""

    listen: str | None
    """The host:port to which the learners on other machines connect."""

    import_path: Path
    """The folder with the learners' code."""

    @property
    def members(self) -> list[LearnerGroup]:
        """The learner groups. They are only validated as part of the group's Federation, with messages for users."""
        groups = []
        if self.learners:
            groups.append(LearnerGroup.model_construct(name=LEARNERS, replicas=self.learners))
        if self.others:
            groups.append(LearnerGroup.model_construct(name=OTHERS, external=True, max_learners=self.others))
        return groups


def run_site_group(site: SiteGroup, variables: Mapping[str, str], display: Display) -> Outcome:
    """Run a site's aggregator with its controller and learners, until the federation has ended.

    `variables` is the aggregator's environment: see `metisfl_site.environment`. Raises TermsError, SpecError,
    RunFolderError, DiskError and OSError.
    """
    outdated = Path(variables[LearnerVariable.STATE_DIR]) / OUTDATED_FILE
    while True:
        outdated.unlink(missing_ok=True)
        outcome = _run_on_current_terms(site, variables, display)
        if outcome.interrupted or not outdated.exists():
            return outcome
        display.note("the federation has changed, so the group starts again with its new parameters")


def _run_on_current_terms(site: SiteGroup, variables: Mapping[str, str], display: Display) -> Outcome:
    """Run the group until the federation has ended, or the aggregator finds that its terms have changed."""
    state_dir = Path(variables[LearnerVariable.STATE_DIR])
    folder = RunFolder(state_dir / "group")
    import_folders = [*variables.get("PYTHONPATH", "").split(os.pathsep), *sys.path]
    variables = {**variables, LearnerVariable.CODE_SHA256: code_of(site.entrypoint, import_folders).sha256}
    terms = _request_terms(variables).for_size(site.learners + site.others)
    command = Command.of_environment(variables)
    federation = terms.federation(site.entrypoint, site.members, command.arguments if command else None)
    uid = prepare_folder(folder, federation, terms)

    if command:
        # The link of an earlier run would end the scripts with another federation's model.
        link = state_dir / "group-model"
        link.unlink(missing_ok=True)
        variables = {**variables, LearnerVariable.GROUP_MODEL: str(link)}

    if terms.why_not_masked:
        display.note(terms.why_not_masked)
        variables = {**variables, LearnerVariable.GROUP_MASKED: "true"}
    has_several_learners = site.learners + site.others > 1
    if LearnerVariable.POLICY in variables and federation.spec.table is None and has_several_learners:
        display.note(_UNCHECKED_ROWS)

    aggregator = _aggregator_launch(terms, folder, variables)
    host = HostSettings(
        environment=variables,
        processors=usable_processors(),
        import_paths=[site.import_path],
        listen=site.listen,
        learner_settings=_member_settings(variables) | _prepare_rows(folder, site),
    )
    outcome = run_federation(
        federation=federation,
        folder=folder,
        uid=uid,
        host=host,
        display=display,
        write_report=lambda record, path: None,
        limits=Limits(startup=float(variables[LearnerVariable.CONNECT_DEADLINE_SECONDS]), startup_option="--patience"),
        show_address=lambda address: None,
        beside=[aggregator],
    )

    if (refusing_process := outcome.refused_by) is None:
        return outcome
    message = _refusal_of(refusing_process)
    # The aggregator reports its own refusals to the federation. It was stopped before it could learn of a refusal by
    # one of its learners, so that is reported here.
    if refusing_process.name != aggregator.name:
        subprocess.run((*_TERMS_COMMAND, message), env=dict(variables), check=False)
    return replace(outcome, message=message)


def _aggregator_launch(terms: GroupTerms, folder: RunFolder, variables: Mapping[str, str]) -> Launch:
    environment = {
        **variables,
        LearnerVariable.ENTRYPOINT: ENTRYPOINT,
        LearnerVariable.ENDPOINT_FILE: str(folder.endpoints),
        LearnerVariable.API_TOKEN_FILE: str(folder.token),
        LearnerVariable.PARK_AFTER_STOP: "false",
    }
    name = f"{terms.parent.group}-{terms.parent.ordinal}"
    return Launch(name, python_module("metisfl_learner"), environment)


def _refusal_of(process: FailedProcess) -> str:
    """Return the policy's refusal from the end of a learner's log, which is text or JSON."""
    refusals = re.findall(f'{POLICY_REFUSAL}[^"\n]*', "\n".join(process.lines))
    return str(refusals[-1]) if refusals else POLICY_REFUSAL


def _member_settings(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the site's variables that also apply to the learners behind its aggregator."""
    shared_names = (
        LearnerVariable.COMMAND,
        LearnerVariable.COMMAND_DIR,
        LearnerVariable.GROUP_MODEL,
        LearnerVariable.FIXED_SEEDS,
        LearnerVariable.GROUP_MASKED,
        LearnerVariable.ALLOW_MODEL_STATISTICS,
        LearnerVariable.ALLOW_SIMILAR_ROWS,
        LearnerVariable.ACCEPT,
        LearnerVariable.SPLIT_KEY,
        LearnerVariable.POLICY,
        LearnerVariable.BUDGET_DIR,
        LearnerVariable.DIVIDE_ROWS,
    )
    return {LearnerVariable.GROUP_MEMBER: "true", **{name: variables.get(name, "") for name in shared_names}}


def _prepare_rows(folder: RunFolder, site: SiteGroup) -> dict[str, str]:
    """Create an empty folder for `metisfl_learner.tables.group_rows`, and return the variables that configure it.

    An existing folder is emptied, because the tables may have changed since the last start.
    """
    rows = folder.root / "rows"
    shutil.rmtree(rows, ignore_errors=True)
    rows.mkdir()
    return {LearnerVariable.GROUP_ROWS: str(rows), LearnerVariable.GROUP_SIZE: str(site.learners)}


def prepare_folder(folder: RunFolder, federation: Federation, terms: GroupTerms) -> str:
    """Resume the group in a subfolder of the aggregator's state directory, or start one. Returns its uid.

    If the parent was restored from an earlier federation, the group continues that one's group in the same way. The
    group of an unrelated federation is moved aside, so that nothing it has trained reaches this one. In both cases the
    learners keep their state directories, like a learner without an aggregator.
    """
    state_dir = folder.root.parent
    saved_terms = GroupTerms.saved(state_dir)
    run = RunIdentity.of(folder.root)
    moved_aside = None
    if run is not None and saved_terms is not None and saved_terms.federation_uid != terms.federation_uid:
        if saved_terms.federation_uid in terms.earlier_uids:
            renew_identity(folder, federation)
        else:
            moved_aside = RunFolder(folder.root.rename(f"{folder.root}-{run.uid}"))

    terms.save(state_dir)
    uid = prepare_run(folder, federation, resume=folder.marker.exists())
    if moved_aside is not None and moved_aside.learner_states.exists():
        moved_aside.learner_states.rename(folder.learner_states)
    return uid


def _request_terms(variables: Mapping[str, str]) -> GroupTerms:
    """Ask the federation for the group's settings, in a child process. Raises TermsError if that fails."""
    process = subprocess.run(_TERMS_COMMAND, env=dict(variables), stdout=subprocess.PIPE, check=False)
    if process.returncode:
        raise TermsError(process.returncode)
    return GroupTerms.model_validate_json(process.stdout)
