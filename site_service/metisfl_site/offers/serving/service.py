"""`metisfl site serve`: polls the inbox, and keeps one learner running for each approved study."""

import logging
import threading
import time
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import NamedTuple

from metisfl.time_limits import RECONNECT_SECONDS
from metisfl_site.confinement.gaps import NOT_CONFINED, Gap
from metisfl_site.confinement.supervisor import NO_RANKS
from metisfl_site.offers import OfferError, confining, journal, limits, records, review, row_sets, weakening
from metisfl_site.offers.daemon.attempts import Attempts
from metisfl_site.offers.daemon.problems import Problems
from metisfl_site.offers.environments import UnusableEnvironmentError, installation
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.serving import changed_columns, model_use, notices
from metisfl_site.offers.serving.data_watch import DataWatch
from metisfl_site.offers.serving.learners import JoinEnding, JoinProcess, Plan
from metisfl_site.offers.settings import ApprovalMode, Site
from metisfl_site.offers.studies import REJECTED, Decider, Progress, State, Study, Work
from metisfl_site.offers.text.summary import escaped

_log = logging.getLogger(__name__)

_TICK_SECONDS = 0.5
_MAX_MESSAGE = 500
_TURN_SECONDS = 20
"""How long a learner that cannot reach its controller may keep running while another study waits for its place."""

_WORKING_SECONDS = 120
"""A learner that has run for this long without being cut off has loaded data or training that a restart would lose."""

_SILENT_SECONDS = 3600
"""How long a controller may be unreachable, as it is during a restart, before the steward is told."""


class _Started(NamedTuple):
    learner: JoinProcess
    study: Study
    at: float
    data: str
    """The identity of the data at that time."""

    @property
    def work(self) -> Work:
        return Work.TELL if self.learner.plan.policy is None else Work.LEARN


class Service:
    """Runs a site's approved studies. All that must survive this process is in the site's folder."""

    def __init__(self, folder: SiteFolder) -> None:
        """Read the settings, and write the site's public file. Raises OfferError and OSError."""
        self._folder = folder
        # The time comes first, so that an edit during the slow check of the machine is read afterwards.
        self._settings_read = folder.settings_file.stat().st_mtime_ns
        self._site = _checked(folder, folder.settings())
        self._has_valid_settings = True
        self._problems = Problems(folder.root)
        self._data = DataWatch(folder)
        self._studies: dict[str, tuple[object, Study]] = {}
        self._learners: dict[str, _Started] = {}
        self._unwritten: dict[str, Progress] = {}
        self._recorded: dict[str, object] = {}
        self._answered: dict[str, float] = {}
        """When each study's learner was started or last had contact."""
        self._attempts = Attempts()
        self._reviewed: set[tuple[str, int]] = set()
        self._compared: object = None
        self._inspected: Site | None = None
        """The last settings whose environments were all usable."""
        self._usable: dict[str, Site] = {}
        """The settings with which each ended study's model was prepared for prediction."""
        file, fingerprint = folder.publish(self._site)
        _log.info("serving %s; the coordinator needs %s, key %s", self._site.metadata.name, file, fingerprint)

    def run(self, stop: threading.Event) -> None:
        """Serve the site until `stop` is set, and return when all learners have ended."""
        # In a thread, so that a slow inbox does not delay the steward's commands.
        threading.Thread(target=self._poll, args=(stop,), daemon=True).start()
        while not stop.is_set():
            self.step()
            time.sleep(_TICK_SECONDS)
        for running in self._learners.values():
            running.learner.stop()
        while self._learners:
            time.sleep(_TICK_SECONDS / 5)
            for name in list(self._learners):
                with self._problems.reporting(f"study {name}"):
                    self._collect(name)

    def step(self) -> None:
        """Read the site's files, and start or stop learners so that they match the settings and the steward's
        decisions.
        """
        with self._problems.reporting("site.yaml"):
            self._read_settings()
        with self._problems.reporting(weakening.FILE):
            self._compare_settings()
        with self._problems.reporting(records.FILE):
            records.remember(self._folder, self._site)

        # Collect the learners that have ended, and stop those whose study cannot be read.
        studies = {}
        now = datetime.now(UTC)
        for key in {*self._folder.names(), *self._learners}:
            with self._problems.reporting(f"files of {key}"):
                self._collect(key)
                studies[key] = self._study(key)
        for key in self._learners.keys() - studies.keys():
            self._learners[key].learner.stop()

        for study in sorted(studies.values(), key=self._start_order):
            line = f"{study.key}: {study.state(now)} ({study.offer.short_digest})"
            self._problems.log_if_changed(f"state of {study.key}", line, logging.INFO)
            self._note_silence(study, now)
            # Stopping comes first, because it must not depend on anything being written.
            with self._problems.reporting(f"study {study.key}"):
                if study.key in self._learners:
                    self._follow(study, now)
                self._save(study.key)
                if study.key not in self._learners:
                    self._start_if_due(study, now)
                    self._save(study.key)
            if study.state(now) is State.ENDED and self._usable.get(study.key) is not self._site:
                self._prepare_model(study, is_new=False)

    def _prepare_model(self, study: Study, *, is_new: bool) -> None:
        with self._problems.reporting(f"the model of {study.key}"):
            model_use.prepare(self._folder, self._site, study, has_new_model=is_new)
            self._usable[study.key] = self._site

    def _start_order(self, study: Study) -> tuple[float, datetime]:
        """Return the sort key that decides the order in which studies are started.

        All sites start the oldest offer first, so that sites with a limit on running studies choose the same ones.
        Studies whose controllers do not answer come last, and take turns.
        """
        last_contact = self._answered.get(study.key, 1.0) if _is_unreachable(study) else 0.0
        return last_contact, study.offer.issued

    def _note_silence(self, study: Study, now: datetime) -> None:
        """Record a problem while the study's controller is unreachable, and clear it otherwise."""
        subject = f"the controller of {study.key}"
        if study.state(now) is State.UNREACHABLE:
            self._problems.note(subject, "it does not answer, or another server has its address", _SILENT_SECONDS)
        else:
            self._problems.clear(subject)

    def _read_settings(self) -> None:
        """Read site.yaml if it has changed. While it is invalid, learners keep their settings, and no study starts."""
        try:
            modified_ns = self._folder.settings_file.stat().st_mtime_ns
            site = self._site if modified_ns == self._settings_read else self._folder.settings()
        except OfferError, OSError:
            self._has_valid_settings = False
            raise
        self._has_valid_settings = True
        if site is not self._site:
            self._site = site
            self._settings_read = modified_ns
            self._folder.publish(site)
            _log.info("site.yaml has changed")
            _checked(self._folder, site)
        # With a gap that is not accepted, the new settings still apply, so that no learner runs unconfined.
        confining.check(site)

    def _compare_settings(self) -> None:
        """Record weaker settings, before any learner gets them. Tighter ones apply at once, also on a full disk."""
        if self._compared is not self._site:
            weakening.record(self._folder, self._site)
            self._compared = self._site

    def _study(self, key: str) -> Study:
        """Return a study, including progress that is not written yet. Its files are only read if they have changed."""
        files_version = self._folder.changed_at(key)
        if key not in self._studies or self._studies[key][0] != files_version:
            self._studies[key] = files_version, self._folder.study(key)
        _, study = self._studies[key]
        return replace(study, progress=self._unwritten[key]) if key in self._unwritten else study

    def _save(self, key: str) -> None:
        """Write the progress, and bring the journal up to date. Raises OfferError and OSError."""
        if key in self._unwritten:
            self._folder.report(key, self._unwritten[key])
            del self._unwritten[key]
        files_version = self._folder.changed_at(key)
        if self._recorded.get(key) != files_version:
            self._folder.record(key)
            self._recorded[key] = files_version

    def _follow(self, study: Study, now: datetime) -> None:
        """Stop a learner that is outdated, or else report how it is doing."""
        running = self._learners[study.key]
        learner = running.learner
        study_at_start = running.study
        is_outdated = study.work(now) is not running.work or study.in_force != study_at_start.in_force
        if is_outdated:
            has_left = study.state(now) in (*REJECTED, State.WITHDRAWN) and running.work is Work.LEARN
            learner.stop("Left" if has_left else None)
        elif running.work is Work.LEARN and not learner.is_stopping:
            plan = None
            with suppress(OfferError, OSError):
                plan = Plan.to_join(self._folder, self._site, study)
            # Another address or certificate matters to a learner that has not reached its controller.
            needs_bundle = study.offer.bundle != study_at_start.offer.bundle and not self._has_work(study.key)
            if plan != learner.plan or needs_bundle:
                learner.stop()
            elif self._data.identity(self._site, study) != running.data:
                self._follow_data(running)
            elif learner.is_cut_off:
                self._report(study, State.UNREACHABLE)
            else:
                self._answered[study.key] = time.monotonic()
                self._report(study, State.RUNNING)

    def _has_work(self, key: str) -> bool:
        """Return whether stopping a study's learner could lose work that its controller still waits for."""
        running = self._learners[key]
        answered_at = self._answered[key]
        is_given_up = running.learner.is_cut_off and time.monotonic() - answered_at >= RECONNECT_SECONDS
        return answered_at - running.at >= _WORKING_SECONDS and not is_given_up

    def _follow_data(self, running: _Started) -> None:
        """Stop a learner whose data has changed, so that the next one reads the new data.

        If the study can write to its data itself, its learner keeps running, and the change is only recorded.
        """
        study = running.study
        if self._data.can_be_written(self._site, study):
            if not self._data.is_changing(self._site, study):
                self._data.compare(self._site, study)
                self._learners[study.key] = running._replace(data=self._data.identity(self._site, study))
        else:
            _log.info("%s: its data has changed, so its learner is started again", study.key)
            running.learner.stop()

    def _check_ready(self, study: Study) -> None:
        """Check that the study's record exists and that its data is not being written.

        Raises OfferError and OSError.
        """
        dataset = study.offer.terms.dataset
        if dataset in self._site.spec.datasets:
            records.remember(self._folder, self._site)
            records.record_of(self._folder, self._site, dataset)
        if self._data.is_changing(self._site, study):
            raise OfferError(f"it waits, because the data of {dataset} is being written or has disappeared")

    def _start_if_due(self, study: Study, now: datetime) -> None:
        """Start the process that a study needs, or report why the study has to wait.

        It waits after a failed attempt, while the settings or its data are not ready, and while `spec.maxRunning` other
        learners run.
        """
        work = study.work(now)
        progress = study.progress

        # No learner is needed, so a stored state that says that one runs is out of date.
        if work is not Work.LEARN and progress and progress.state in (State.RUNNING, State.UNREACHABLE):
            self._unwritten[study.key] = progress.model_copy(update={"state": State.APPROVED, "message": ""})
        if work is None or not self._attempts.is_due(_attempt_key(study)):
            return

        if work is Work.LEARN:
            if not self._has_valid_settings:
                self._report(study, _idle_state(study), "it waits, because site.yaml is invalid")
                return
            try:
                self._check_ready(study)
            except OfferError as error:
                self._report(study, _idle_state(study), str(error))
                raise

        running = {
            key: started.learner for key, started in sorted(self._learners.items()) if started.work is Work.LEARN
        }
        if work is Work.TELL or len(running) < self._site.spec.max_running:
            self._start(study, work)
            return
        why = f"spec.maxRunning is reached; it waits for {' or '.join(running)} to end or be paused"
        self._report(study, _idle_state(study), why)
        self._free_a_place(running)

    def _free_a_place(self, running: dict[str, JoinProcess]) -> None:
        """Make room for a waiting study by stopping a learner whose controller has not answered for _TURN_SECONDS.

        A learner with work gets longer. Nothing is stopped while another learner is already stopping.
        """
        if any(learner.is_stopping for learner in running.values()):
            return
        for key, learner in running.items():
            if (
                learner.is_cut_off
                and time.monotonic() - self._answered[key] >= _TURN_SECONDS
                and not self._has_work(key)
            ):
                learner.stop()
                return

    def _start(self, study: Study, work: Work) -> None:
        """Start the study's process for this kind of work.

        If it cannot be started, that is handled as a failed learner.
        """
        folder = self._folder
        workplace = self._folder.workplace(study.key)
        try:
            make_plan = Plan.to_join if work is Work.LEARN else Plan.to_tell
            plan = make_plan(folder, self._site, study)

            # In release 0.3.0, a study replaced another one of the same name.
            if study.progress and study.progress.started_uid and not study.has_started:
                if workplace.exists():
                    workplace.rename(
                        workplace.with_name(f"{study.key}.{study.progress.started_uid}.{int(time.time())}")
                    )
                self._report(study, State.APPROVED, uid="")

            workplace.parent.mkdir(mode=0o700, exist_ok=True)
            if work is Work.LEARN:
                self._check_environment(study, plan)
                self._compare_settings()
                if changed_columns.admit(folder, self._site, study):
                    self._data.tell(study)
                state = State.UNREACHABLE if _is_unreachable(study) else State.RUNNING
                applied = confining.applied(self._site, study.offer.terms)
                self._report(study, state, uid=study.offer.terms.federation_uid, confinement=applied)
            self._save(study.key)

            data_identity = self._data.identity(self._site, study)
            if work is Work.LEARN:
                self._data.compare(self._site, study)
            learner = JoinProcess(workplace, study.offer, plan)
            self._learners[study.key] = _Started(learner=learner, study=study, at=time.monotonic(), data=data_identity)
            self._answered[study.key] = time.monotonic()
            if work is Work.LEARN:
                with self._problems.reporting(f"the model of {study.key}"):
                    model_use.prepare_in_advance(folder, self._site, study)
        except UnusableEnvironmentError as error:
            _log.info("%s", escaped(f"{study.key}: {error}"))
            self._report(study, State.REFUSED, str(error))
            self._unwritten[study.key] = self._unwritten[study.key].model_copy(update={"untold": True})
        except (OfferError, OSError) as error:
            self._ended(study, work, JoinEnding(State.FAILED, f"the learner cannot be started: {error}"))

    def _check_environment(self, study: Study, plan: Plan) -> None:
        """Check the environment at each start, because it can be changed at any time. Raises OfferError and OSError."""
        if (name := study.offer.terms.environment) and plan.records:
            for mounted_by_launcher in (self._folder.workplace(study.key), plan.records):
                mounted_by_launcher.mkdir(mode=0o700, parents=True, exist_ok=True)
            installation(self._folder, self._site, name, launcher=plan.launcher)

    def _collect(self, key: str) -> None:
        """Report how a study's learner has ended, if it has."""
        if key not in self._learners:
            return
        ending = self._learners[key].learner.ending()
        if ending is None:
            return
        running = self._learners.pop(key)
        study = running.study
        self._attempts.has_run(_attempt_key(study), since=running.at)
        if ending.state is State.ENDED:
            self._prepare_model(study, is_new=True)

        # If the service has stopped the learner, its end only counts if it has finished its work.
        if not running.learner.is_stopping or ending.state is State.ENDED or ending.has_told:
            self._ended(study, running.work, ending)
        elif running.work is Work.LEARN:
            self._report(study, State.UNREACHABLE if running.learner.is_cut_off else State.APPROVED)
        with suppress(OfferError, OSError):  # The next step tries again, and says why it cannot.
            self._save(key)
            if running.work is Work.LEARN:
                self._data.compare(self._site, study)

    def _ended(self, study: Study, work: Work, ending: JoinEnding) -> None:
        """Report how a study's process has ended, or schedule another attempt if that leaves its state open."""
        assert study.decision is not None
        attempt = _attempt_key(study)

        # Decide the study's new state. None means that the work is tried again.
        state = ending.state
        if work is Work.TELL:
            state = study.decision.state if ending.has_told else None
        elif state is None and ending.lasting and self._attempts.is_last(attempt):
            state = State.FAILED

        if state is None:
            self._attempts.postpone(attempt, counts=ending.lasting or work is Work.TELL)

        _log.info("%s", escaped(f"{study.key}: {ending.message[:_MAX_MESSAGE]}"))
        if work is Work.LEARN:
            self._report(study, state or _idle_state(self._study(study.key)), ending.message)
        elif state is not None and study.result and study.result.untold:
            self._report(study, State.REFUSED, study.result.message)
        elif state is not None:
            self._report(study, state)

    def _report(
        self, study: Study, state: State, message: str = "", *, uid: str | None = None, confinement: str | None = None
    ) -> None:
        """Note a study's progress for `_save`. `uid` is the federation whose learner uses its folder from now on."""
        assert study.decision is not None
        earlier = self._study(study.key).progress
        is_same_state = earlier is not None and (earlier.decided, earlier.state) == (study.decision.at, state)
        started_uid = uid
        if started_uid is None:
            started_uid = earlier.started_uid if earlier else ""
        progress = Progress(
            decided=study.decision.at,
            state=state,
            message=message[:_MAX_MESSAGE],
            started_uid=started_uid,
            since=earlier.since if earlier and is_same_state else datetime.now(UTC),
            issued=study.offer.issued,
            confinements=None if uid == "" else _confinements(earlier, confinement),
        )
        if progress != earlier:
            self._unwritten[study.key] = progress

    # ---- the inbox and the steward

    def _poll(self, stop: threading.Event) -> None:
        """Fetch offers, approve known code and send notices until `stop` is set.

        No error ends this loop, because the service would then appear healthy but never learn of a withdrawal again.
        """
        refused: set[tuple[str, str]] = set()
        site = self._site
        while True:
            if site is not self._site:
                # Read refused offers again, because new settings may accept them. An empty checksum matches no entry of
                # an index, but keeps the study listed as a problem.
                refused = {(study, "") for study, _ in refused}
                site = self._site
                self._reviewed = set()
            self.fetch(refused)
            with self._problems.reporting("approvals and events", Exception):
                self.attend()
            if stop.wait(site.spec.poll_seconds):
                return

    def fetch(self, refused: set[tuple[str, str]]) -> None:
        """Store the new offers of the inbox, and note a problem for each refused one.

        See `SiteFolder.fetch` for `refused`.
        """
        refused_before = {study for study, _ in refused}
        with self._problems.reporting("the inbox", Exception):
            if problems := list(self._folder.fetch(self._site, refused)):
                raise OfferError("; ".join(problems))
        # An offer that was refused is not read again, but remains a problem until it is replaced.
        refused_now = {study for study, _ in refused}
        for study in refused_now:
            self._problems.note(f"the offer of {study}", "it is refused")
        for study in refused_before - refused_now:
            self._problems.clear(f"the offer of {study}")

    def attend(self) -> None:
        """Approve known code, and tell the steward what has happened. This may take minutes."""
        site = self._site
        if self._inspected is not site:
            with self._problems.reporting("spec.environments"):
                for name in site.spec.environments:
                    installation(self._folder, site, name)
                self._inspected = site
        if site.spec.approval is ApprovalMode.KNOWN_CODE:
            for key in self._folder.names():
                with self._problems.reporting(f"approval of {key}"):
                    self._approve_if_known(key)
        for dataset in site.spec.datasets:
            with self._problems.reporting(f"limits of {dataset}"):
                if entries := list(limits.nearly_spent(self._folder, site, dataset, datetime.now(UTC))):
                    self._folder.record(entries=entries)
            with self._problems.reporting(f"row sets of {dataset}"):
                if entries := list(notices.similar_rows(self._folder, site, dataset)):
                    self._folder.record(entries=entries)
        with self._problems.reporting("spec.notify"):
            self._problems.deliver(site.metadata.name, site.spec.notify, site.spec.poll_seconds)
            notices.deliver(self._folder, site)

    def _approve_if_known(self, key: str) -> None:
        """Approve a waiting study automatically if its code was approved before, and it fits the site's policy and
        data.
        """
        if not self._has_valid_settings:
            return
        study = self._folder.study(key)
        site = self._site
        if study.state(datetime.now(UTC)) is not State.WAITING or "approve" not in study.commands(datetime.now(UTC)):
            return

        # An offer that was not approved is reviewed again when the journal has grown.
        review_key = (study.offer.digest, len(self._folder.entries()))
        if review_key in self._reviewed:
            return

        fits = self._is_known(study) and review.fits(self._folder, site, study)
        if fits and row_sets.can_be_refused(site, study.offer.terms):
            fits = not row_sets.preview(self._folder, site, study.offer).refused
        # The comparisons take seconds, in which the steward may have edited site.yaml or revoked the code.
        if self._folder.settings() != site or site.spec.approval is not ApprovalMode.KNOWN_CODE:
            return
        if fits and self._is_known(study):
            self._folder.decide(key, "approve", study.offer.digest, Decider(automatic=True))
            _log.info("%s is approved, because its code is known and its settings are within the policy", key)
        self._reviewed.add(review_key)

    def _is_known(self, study: Study) -> bool:
        """Return whether the study's code is already approved.

        It is not if the site has paused or rejected a study with this code or name, because a new offer must not undo
        that decision.
        """
        offer = study.offer
        studies, unreadable = self._folder.studies()
        self._folder.record(*(other.key for other in studies))
        entries = self._folder.entries()

        if unreadable:
            return False
        for other in studies:
            if other.decision and other.decision.state is State.PAUSED:
                paused_offer = self._folder.decided(other) or other.offer
                if paused_offer.terms.study == study.name or paused_offer.code_digest == offer.code_digest:
                    return False

        standing = journal.standing(self._folder.approved(), entries)
        return not journal.is_objected_to(offer, entries) and review.is_known(offer, standing)


def _checked(folder: SiteFolder, site: Site) -> Site:
    """Return `site` after checking and logging how its studies are confined.

    Raises OfferError if this machine cannot confine studies as the site requires.
    """
    confining.check(site)
    if site.spec.confines:
        confining.remember_gaps(folder)
        _log.info("studies are %s", confining.applied(site))
        has_own_launcher = site.spec.script_launcher != ["python"]
        if has_own_launcher and Gap.SCRIPT_NETWORK in confining.gaps() - {*site.spec.accepted_gaps}:
            _log.warning("%s in spec.acceptedGaps", NO_RANKS)
    return site


def _confinements(earlier: Progress | None, new: str | None) -> list[str] | None:
    """Return each way in which a study's learners were confined, or None if none was."""
    applied = []
    if earlier and earlier.confinements:
        applied.extend(earlier.confinements)
    elif earlier and earlier.started_uid:
        applied.append(NOT_CONFINED)
    if new:
        applied.append(new)
    applied = list(dict.fromkeys(applied))
    return None if applied in ([], [NOT_CONFINED]) else applied


def _attempt_key(study: Study) -> object:
    """Return the key by which failures are counted. A new decision or a renewed offer is tried at once."""
    return study.key, study.decision and study.decision.at, study.offer.issued


def _is_unreachable(study: Study) -> bool:
    return study.result is not None and study.result.state is State.UNREACHABLE


def _idle_state(study: Study) -> State:
    """Return the state of an approved study while it has no learner."""
    return State.UNREACHABLE if _is_unreachable(study) else State.APPROVED
