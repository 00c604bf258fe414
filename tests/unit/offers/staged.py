"""A site whose learners and controllers are stand-ins, so that a year of studies takes a second."""

import errno
from datetime import UTC, datetime

from metisfl.backoff import Backoff
from metisfl.sites.outcome import TOLD
from metisfl.spec import parse_federation
from metisfl_driver.local.folder.bundles import write_bundles
from metisfl_driver.local.folder.origin import Origin
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_site.offers import folder, records, review
from metisfl_site.offers.daemon import attempts, service_lock
from metisfl_site.offers.serving import service
from metisfl_site.offers.serving.learners import JoinEnding
from metisfl_site.offers.studies import State
from tests.support.consortium import Consortium

SITE = "site-a"


class Stage(Consortium):
    """`down`, `complete` and `broken` hold ids of studies. `heard` has what each controller was last told."""

    def __init__(self, root, monkeypatch, **settings):
        super().__init__(root, [SITE])
        self.edit(SITE, lambda spec: spec.update(settings))
        self.folder, self.is_full = folder.SiteFolder(root / SITE), False
        self.learners, self.down, self.complete, self.broken, self.heard = [], set(), set(), set(), {}
        monkeypatch.setenv("XDG_STATE_HOME", self.environment(SITE)["XDG_STATE_HOME"])
        monkeypatch.setattr(service, "JoinProcess", lambda *arguments: StandIn(self, *arguments))
        monkeypatch.setattr(attempts, "_RETRIES", Backoff(first=1e-9, longest=1e-9))
        monkeypatch.setattr(service, "_TURN_SECONDS", 0)
        monkeypatch.setattr(review, "read_in_child", lambda *_: [])
        monkeypatch.setattr(review, "policy_conflicts", lambda *_, started: [])
        for owner, name in ((folder, "write_private"), (folder.LedgerFile, "append")):
            monkeypatch.setattr(owner, name, self._unless_full(getattr(owner, name)))
        self.restart()

    def _unless_full(self, write):
        def written(*arguments):
            if self.is_full:
                raise OSError(errno.ENOSPC, "No space left on device")
            write(*arguments)

        return written

    @property
    def record(self):
        return records.record_of(self.folder, self.folder.settings(), "values")

    def restart(self):
        """As after SIGKILL."""
        self.learners.clear()
        self.service = service.Service(self.folder)

    def settle(self, steps=4):
        for _ in range(steps):
            self.service.step()

    def prepare(self, run, name=None, stated=None, **spec):
        document = self.federation(name or run, **spec)
        document["metadata"]["annotations"] = {f"study.metisfl.dev/{key}": text for key, text in (stated or {}).items()}
        federation, place = parse_federation(document), RunFolder(self.root / run)
        write_bundles(federation, place, prepare_run(place, federation, resume=False), "127.0.0.1:1")
        Origin(directory=self.project, project=self.project, selects_modules=True).save(place)

    def where(self):
        return ["--sites", self.root / "cards", "--sign", self.root / "signing", "--to", self.root / "inbox"]

    def send(self, run, *options, status=0):
        """Returns what the coordinator reads."""
        printed = self.metisfl("offer", run if status else self.root / run, *self.where(), *options, status=status)
        assert not list(self.folder.fetch(self.folder.settings(), set()))
        return printed

    def receive(self, run, name=None, **more):
        """The new study."""
        before = set(self.folder.names())
        self.prepare(run, name, **more)
        self.send(run)
        (key,) = set(self.folder.names()) - before
        return self.folder.study(key)

    def command(self, *arguments, status=0):
        with service_lock.taken(self.folder.root):
            return self.site(SITE, *arguments, status=status)

    def accept(self, study, *options):
        return self.command("approve", study.name, study.offer.short_digest, *options)

    def state(self, study):
        return self.folder.study(study.key).state(datetime.now(UTC))

    def learning(self):
        return {each.offer.study_id: each for each in self.learners if each.plan.policy is not None}


class StandIn:
    def __init__(self, stage, place, offer, plan):
        (place / "state").mkdir(parents=True, exist_ok=True)
        self.stage, self.offer, self.plan, self.is_stopping = stage, offer, plan, False
        stage.learners.append(self)

    @property
    def is_cut_off(self):
        return self.offer.study_id in self.stage.down

    def stop(self, reason=None):
        if not (self.is_stopping or self.is_cut_off or self.plan.policy is None):
            self.stage.heard[self.offer.study_id] = reason or self.plan.reason
        self.is_stopping = True

    def ending(self):
        stage, study = self.stage, self.offer.study_id
        if self.is_stopping:
            ending = JoinEnding(None, "stopped by a signal", lasting=False)
        elif self.plan.policy is None:
            stage.heard |= {} if self.is_cut_off else {study: self.plan.reason or "Declined"}
            ending = JoinEnding(None, "the controller could not be told" if self.is_cut_off else TOLD, lasting=False)
        elif self.is_cut_off or study not in stage.complete | stage.broken:
            return None
        else:
            ending = JoinEnding(State.ENDED if study in stage.complete else State.FAILED, "a cell: Ada Lovelace")
            stage.complete.discard(study)
            stage.broken.discard(study)
            stage.heard[study] = ending.state
        stage.learners.remove(self)
        return ending
