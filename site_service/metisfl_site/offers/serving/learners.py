"""The `metisfl join` of one study: how it is started, stopped, and what its end means."""

import json
import logging
import os
import shutil
import signal
import sys
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from metisfl.exits import POLICY_REFUSAL, LearnerExit
from metisfl.host.files import write_private, write_text
from metisfl.launcher.endings import last_lines, signal_name
from metisfl.launcher.parent import Launcher
from metisfl.sites.outcome import LEAVING_FILE, OUTCOME_FILE, TOLD, UNREACHABLE_FILE, JoinOutcome, read_outcome
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.reading.documents import yaml_text
from metisfl.variables import LearnerVariable
from metisfl_driver.bundle import write_bundle
from metisfl_site.confinement.ledger_server import protect_ledger
from metisfl_site.offers import OfferError, allowed_columns, confining, environments, journal, working_folder
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.format.offer import Offer
from metisfl_site.offers.records import record_of
from metisfl_site.offers.review import policy_file
from metisfl_site.offers.settings import Dataset, Site
from metisfl_site.offers.studies import State, Study
from metisfl_site.offers.text.summary import escaped

LOG = "learner.log"

_log = logging.getLogger(__name__)

_CONFINEMENT = "confinement.json"
_EMPTY = "empty"
"""The current folder of the processes that stay outside the confinement."""

_GRACE_SECONDS = 20
_SHOWN_BYTES = 1 << 18
"""How much of a learner's output is copied at once, so that the service stays responsive."""

_STATES = {JoinOutcome.COMPLETE: State.ENDED, JoinOutcome.FAILED: State.FAILED, JoinOutcome.REFUSED: State.REFUSED}


@dataclass(frozen=True)
class Plan:
    """The command and settings with which a study's learner starts. The learner is restarted when its plan changes."""

    command: tuple[str, ...]
    policy: str | None
    """The policy file as JSON. None if no code runs, and the controller is only told that the site takes no part."""

    records: Path | None
    """The folder of the data set's record. It must exist before a launcher mounts it."""

    reason: str | None = "Paused"
    """The reason that the controller is told if the learner is stopped without another one.

    It is the content of LEAVING_FILE, and None if the site declines the study without saying why.
    """

    confinement: str | None = None
    """A `Confinement` as JSON."""

    launcher: tuple[str, ...] = ()
    """The beginning of the command that comes from `spec.launcher`."""

    @classmethod
    def to_join(cls, folder: SiteFolder, site: Site, study: Study) -> Plan:
        """Return the plan for a learner that takes part in the study. Raises OfferError and OSError."""
        offer = study.offer
        terms = offer.terms
        workplace = folder.workplace(study.key)
        dataset = site.spec.datasets.get(terms.dataset)
        if dataset is None:
            raise OfferError(f"site.yaml has no data set {terms.dataset}")

        # Collect the options of `metisfl join`.
        parameters = folder.parameters(dataset)
        options = [f"--policy={workplace / 'policy.yaml'}", f"--output={workplace}"]
        records = record_of(folder, site, terms.dataset).folder
        has_copy = allowed_columns.of_study(site, offer) is not None
        if has_copy:
            options.append(f"--copy-columns={workplace / allowed_columns.FOLDER}")

        confinement = None
        if site.spec.confines:
            confinement_spec = confining.of_study(folder, site, dataset, workplace, has_copy=has_copy)
            confinement = confinement_spec.model_dump_json(by_alias=True)
            options.append(f"--confinement={workplace / _CONFINEMENT}")
        else:
            options += [f"--parameters={name}={value}" for name, value in parameters.items()]

        options += _key_options(folder, dataset, terms)
        options += _sharing_options(dataset)
        if terms.is_readable and _has_consent(folder, study):
            options.append("--allow-plain-updates")
        if terms.script is None:
            options.append(f"--entrypoint={terms.entrypoint}")
        else:
            script_launcher = environments.script_launcher(folder, site, terms.environment)
            options += ["--", *script_launcher, f"./{terms.script.file}", *terms.script.arguments]

        # Put the site's launcher and the environment before the command.
        paths = {"{study}": str(workplace), "{records}": str(records), "{data}": parameters.get("data", "")}
        launcher = _launcher(site, paths, terms.dataset)
        # A launcher need not pass variables on, and a learner with other records would begin its limits anew.
        variables = ("env", f"{LearnerVariable.BUDGET_DIR}={records}", "PYTHONDONTWRITEBYTECODE=1")
        join = environments.join_command(folder, site, terms.environment)
        return cls(
            command=(*launcher, *variables, *join, *_join_arguments(workplace), *options),
            policy=policy_file(folder, site, offer),
            records=records,
            confinement=confinement,
            launcher=tuple(launcher),
        )

    @classmethod
    def to_tell(cls, folder: SiteFolder, site: Site, study: Study) -> Plan:
        """Return the plan for a process that only tells the controller that the site takes no part."""
        place = folder.workplace(study.key)
        options = ["--decline"]
        confinement = None
        if site.spec.confines:  # No code runs, but it may have left links in the state directory.
            confinement = confining.without_data(folder, site).model_dump_json(by_alias=True)
            options.append(f"--confinement={place / _CONFINEMENT}")
        return cls(
            command=(sys.executable, *environments.JOIN, *_join_arguments(place), *options),
            policy=None,
            records=None,
            reason=_reason_to_tell(site, study),
            confinement=confinement,
        )


def _reason_to_tell(site: Site, study: Study) -> str | None:
    """Return `Plan.reason` for a site that takes no part. It has no details, because those name the site's files."""
    assert study.decision is not None
    environment = study.offer.terms.environment
    error = f"{POLICY_REFUSAL}, spec.environments: this site has no usable environment {environment}"
    if study.decision.state is State.APPROVED:
        return f"Refused\n{error}"
    if study.decision.state is not State.DECLINED:
        return "Left"
    return f"Declined\n{error}" if environment and environment not in site.spec.environments else None


def _has_consent(folder: SiteFolder, study: Study) -> bool:
    """Return whether the steward has approved the offer in person, and not just resumed it. Raises OfferError."""
    decision = study.decision
    if decision is not None and decision.command == "approve":
        return not (decision.by and decision.by.automatic)
    return journal.was_approved_in_person(study.offer, folder.entries())


def _key_options(folder: SiteFolder, dataset: Dataset, terms: StudyTerms) -> list[str]:
    """Return the options of `metisfl join` for the keys that the study needs and the data set has."""
    options = []
    if terms.scheme.facts.encrypted and dataset.model_key:
        options.append(f"--key={folder.root / dataset.model_key}")
    if terms.scheme.facts.masked and dataset.identity:
        options.append(f"--identity={folder.root / dataset.identity.key}")
        options.append(f"--peers={folder.root / dataset.identity.peers}")
    return options


def _sharing_options(dataset: Dataset) -> list[str]:
    options = [f"--accept={fault}" for fault in dataset.accept or ()]
    if dataset.share_errors:
        options.append("--share-errors")
    if not dataset.share_metrics:
        options.append("--no-report")
    if not dataset.share_sums:
        options.append("--no-sums")
    return options


def _launcher(site: Site, paths: dict[str, str], dataset: str) -> list[str]:
    """Return `spec.launcher` with paths in place of its placeholders. Raises OfferError."""
    launcher = site.spec.launcher
    for placeholder, path in paths.items():
        if not path and any(placeholder in word for word in launcher):
            raise OfferError(f"spec.launcher has {placeholder}, and data set {dataset} no such parameter")
        launcher = [word.replace(placeholder, path) for word in launcher]
    return launcher


def _join_arguments(place: Path) -> tuple[str, ...]:
    return (str(place / "bundle.yaml"), f"--state-dir={place / 'state'}")


@dataclass(frozen=True)
class JoinEnding:
    """How a learner has ended.

    `state` is None if the study has not ended with it. `lasting` says that another attempt would probably end alike.
    """

    state: State | None
    message: str
    lasting: bool = True

    @property
    def has_told(self) -> bool:
        """Whether the process has told the controller that the site takes no part."""
        return self.message == TOLD


class JoinProcess:
    """A running `metisfl join`. Its processes end with this one, even if that is killed."""

    def __init__(self, place: Path, offer: Offer, plan: Plan) -> None:
        """Prepare the study's folder, and start the process. Raises OSError."""
        self.plan = plan
        self._state_dir = place / "state"
        self._deadline: float | None = None
        self._prepare(place, offer)
        environment = {name: value for name, value in os.environ.items() if name != LearnerVariable.PARK_AFTER_STOP}
        directory = None if plan.policy is None else place / working_folder.WORK
        if plan.confinement is not None:
            # A launcher, or an empty entry of PYTHONPATH or LD_LIBRARY_PATH, loads files from the current folder.
            directory = place / _EMPTY
            directory.mkdir(exist_ok=True)

        with ExitStack() as stack:
            stack.callback(shutil.rmtree, place / allowed_columns.FOLDER, ignore_errors=True)
            # In a pod, people look for the output in `kubectl logs`.
            in_pod = LearnerVariable.POD_NAME in os.environ
            self._output = stack.enter_context((place / LOG).open("a+b")) if in_pod else None
            launcher = stack.enter_context(Launcher())
            self._process = launcher.start(plan.command, environment, place / LOG, directory=directory)
            self._group = os.getpgid(self._process.pid)
            self._stack = stack.pop_all()

    def _prepare(self, place: Path, offer: Offer) -> None:
        """Write the files that the learner needs into the study's folder, and remove those left by its last run."""
        # Confined code can write here, and must not direct this process to files outside.
        for path in (self._state_dir, place / LOG):
            if path.is_symlink():
                path.unlink()
        self._state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in (OUTCOME_FILE, LEAVING_FILE):
            (self._state_dir / name).unlink(missing_ok=True)
        if self.plan.reason:
            write_text(self._state_dir / LEAVING_FILE, self.plan.reason)
        write_bundle(place / "bundle.yaml", offer.bundle)
        working_folder.remove(place / allowed_columns.FOLDER)
        if self.plan.records is not None:
            self.plan.records.mkdir(mode=0o700, parents=True, exist_ok=True)
        if self.plan.policy is not None:
            write_private(place / "policy.yaml", yaml_text(json.loads(self.plan.policy)).encode())
            working_folder.prepare(place, offer.files)
        if self.plan.confinement is not None:
            protect_ledger(self._state_dir)
            write_private(place / _CONFINEMENT, self.plan.confinement.encode())

    @property
    def is_stopping(self) -> bool:
        return self._deadline is not None

    @property
    def is_cut_off(self) -> bool:
        """Whether the controller did not answer the last attempts to connect, by this learner or by the previous
        one.
        """
        return os.path.lexists(self._state_dir / UNREACHABLE_FILE)

    def stop(self, reason: str | None = None) -> None:
        """Ask the learner to stop, without waiting. The controller hears `reason` in place of the plan's."""
        if self._deadline is None:
            self._deadline = time.monotonic() + _GRACE_SECONDS
            with suppress(OSError):
                if reason and not self._state_dir.is_symlink():
                    write_text(self._state_dir / LEAVING_FILE, reason)
            # The whole group, because a launcher may not pass signals on.
            with suppress(OSError):
                os.killpg(self._group, signal.SIGTERM)

    def ending(self) -> JoinEnding | None:
        """Return how the learner has ended, or None while it runs. After its end, none of its processes is left."""
        status = self._process.poll()
        self._show_output()
        if self._deadline is None or time.monotonic() < self._deadline:
            # A launcher may end at once, while the learner still tells the controller that it leaves.
            stops_behind_launcher = self.is_stopping and self.plan.policy is not None and self.plan.command[0] != "env"
            if status is None or (stops_behind_launcher and self._outcome() is None):
                return None

        self._stack.close()
        outcome, message = self._outcome() or (JoinOutcome.ERROR, self._cause(status))
        _log.info("%s: the learner has ended with exit status %s", self._state_dir.parent.name, status)
        if outcome in _STATES:
            return JoinEnding(_STATES[outcome], message)

        # The outcome names no state, so the exit status decides whether the learner may be started again.
        if status is None or status <= 0:
            return JoinEnding(None, message, lasting=status != 0)
        exit_reason = LearnerExit(status)
        if exit_reason is LearnerExit.UNREACHABLE:
            return JoinEnding(None, message, lasting=False)
        may_succeed_later = exit_reason.temporary or exit_reason is LearnerExit.UNEXPECTED
        return JoinEnding(None if may_succeed_later else State.FAILED, message)

    def _show_output(self) -> None:
        """Copy the learner's new output to the service's log, if the service runs in a pod."""
        if self._output is None:
            return
        with suppress(OSError):
            for line in self._output.read(_SHOWN_BYTES).splitlines():
                _log.info("%s| %s", self._state_dir.parent.name, escaped(line.decode(errors="replace")))

    def _cause(self, status: int | None) -> str:
        """Return why a learner has ended without writing an outcome: the signal that killed it, or its last line of
        output.

        A launcher reports the signal N as the exit status 128 + N.
        """
        was_killed = status is not None and (status < 0 or 128 < status < 128 + signal.NSIG)
        if status is None or not was_killed:
            return "".join(last_lines(self._state_dir.with_name(LOG), 1))
        number = -status if status < 0 else status - 128
        advice = ", probably for lack of memory; raise the site's memory limit" if number == signal.SIGKILL else ""
        return f"the learner was killed by {signal_name(number)}{advice}"

    def _outcome(self) -> tuple[JoinOutcome, str] | None:
        return read_outcome(self._state_dir / OUTCOME_FILE)
