"""The commands and the service's supervision. Offers are real, and a stand-in prepares the folder of each run."""

import json
import shutil
import socket
from contextlib import chdir
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml
from click.testing import CliRunner

from metisfl.api import FederationDocument, FederationState, LearnerDocument
from metisfl.backoff import Backoff
from metisfl_cli.main import main
from metisfl_controller.state.members import Member
from metisfl_coordinator import command, events, service, supervision
from metisfl_coordinator.attendance import attendance
from metisfl_coordinator.folder import Attendance, Offered, Progress, Request, State, StudyFolder
from metisfl_driver.local.definition import Definition
from metisfl_driver.local.folder.address import SiteAddress
from metisfl_driver.local.folder.bundles import write_bundles
from metisfl_driver.local.folder.origin import Origin
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_site.offers import OfferError
from metisfl_site.offers.daemon import attempts, problems
from metisfl_site.offers.folder import SiteFolder
from tests.support.standing_coordinator import NEEDS_LINUX, ServedConsortium

pytestmark = [pytest.mark.extended, pytest.mark.skipif(**NEEDS_LINUX)]

NOW = datetime(2027, 3, 1, tzinfo=UTC)


class Stage(ServedConsortium):
    """`failing` has the exit status and the output of the studies whose runs fail."""

    def __init__(self, root, monkeypatch):
        super().__init__(root, ["a"], "fl.example.org:443")
        self.edit("a", lambda spec: spec.update(inbox=str(self.folder.inbox)))
        self.runs, self.failing, self.services = [], {}, []
        monkeypatch.setattr(command, "Launcher", lambda: Processes(self))
        monkeypatch.setattr(attempts, "_RETRIES", Backoff(first=1e-9, longest=1e-9))
        monkeypatch.setattr(problems, "_LASTING_POLLS", 0)
        monkeypatch.setattr(service, "InboxServer", lambda *_: self.inbox)
        self.inbox = SimpleNamespace(port=1, expires=None, fetched_at=lambda *_: 0, update_certificate=lambda *_: None)
        self.restart()

    def restart(self):
        self.runs.clear()
        self.service = service.Service(self.folder)

    def settle(self, steps=6):
        for _ in range(steps):
            self.service.step()
        self.service.attend(None)

    def names_routed(self):
        return sorted(self.service._routes().keys() - {"fl.example.org"})

    def received(self, study):
        folder = SiteFolder(self.root / "a")
        assert not list(folder.fetch(folder.settings(), set()))
        return folder.study(study).received


class Processes:
    def __init__(self, stage):
        self.stage, self.status = stage, None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def start(self, command, environment, log, directory):
        self.log, self.logs, arguments = log, log.parent, command[4:]
        with chdir(directory):
            if log.stem == "offer":
                result = CliRunner().invoke(main, arguments, catch_exceptions=False)
                self.status, output = result.exit_code, result.output
            else:
                self.stage.runs.append(self)
                self.status, output = self.stage.failing.get(self.logs.name) or self.prepare(arguments)
        self.log.write_text(output)
        return self

    def prepare(self, arguments):
        options = main.get_command(None, "run").make_context("run", list(arguments[1:])).params
        self.federation = Definition.read(options["file"], options["overrides"]).federation
        folder = RunFolder(options["output"])
        uid = prepare_run(folder, self.federation, options["resume"])
        Origin(directory=Path.cwd(), project=Path.cwd()).save(folder)
        write_bundles(self.federation, folder, uid, options["endpoint"])
        SiteAddress(options["listen"], options["endpoint"]).save(folder)
        return None, ""

    def poll(self):
        return self.status

    def terminate(self):
        self.status = 130


@pytest.fixture
def stage(tmp_path, monkeypatch):
    return Stage(tmp_path, monkeypatch)


def test_a_study_is_copied_run_and_offered_and_a_restart_changes_nothing(stage):
    (stage.project / "rows.csv").write_text("1,2\n")
    printed = stage.start_study("one")
    assert "not offered, unless in learner.files or --include: rows.csv" in printed
    assert "until you start `metisfl coordinator serve`" in printed
    assert "one    pending" in stage.coordinator("list")
    code = (stage.project / "learner.py").read_bytes()
    (stage.project / "learner.py").unlink()
    stage.settle()
    received = stage.received("one")
    assert received.offer.files == {"learner.py": code}
    bundle = received.offer.bundle.spec
    assert (bundle.endpoint, bundle.tls.server_name) == ("fl.example.org:443", "one.fl.example.org")
    stage.restart()
    stage.settle()
    assert stage.names_routed() == ["one.fl.example.org"]
    assert stage.received("one") == received


@pytest.mark.parametrize("is_of_0_10", [True, False])
def test_a_study_of_release_0_10_is_still_offered_with_its_settings_files(stage, is_of_0_10):
    stage.start_study("one")
    study = stage.folder.study("one")
    (study.revision(1) / "net.yaml").write_text("width: 8")
    if is_of_0_10:
        study.write(Request.model_validate(study.request().model_dump(by_alias=True, exclude={"lists_files"})))
    stage.settle()
    assert ("net.yaml" in stage.received("one").offer.files) == is_of_0_10


def test_the_same_project_renews_the_offer_and_a_changed_one_continues_the_study(stage, monkeypatch):
    stage.start_study("one")
    stage.settle()
    first = stage.received("one").offer
    stage.start_study("one", "--days", 90)
    stage.settle()
    renewed = stage.received("one").offer
    assert (renewed.digest, len(stage.runs)) == (first.digest, 1)
    assert renewed.expires > first.expires + timedelta(59)

    stage.start_study("one", "--set", "termination.maxRounds=9")
    stage.settle()
    changed = stage.received("one").offer
    assert (changed.study_id, changed.terms.rounds) == (first.study_id, 9)
    assert [run.status for run in stage.runs] == [130, None]
    assert stage.names_routed() == [], "the site would go on with the earlier version"
    monkeypatch.setattr(supervision, "_FETCH_SECONDS", 0)
    stage.settle()
    assert stage.names_routed() == ["one.fl.example.org"]


def test_a_stopped_study_is_withdrawn_and_can_be_started_again(stage):
    for study in ("one", "unoffered"):
        stage.start_study(study)
        stage.settle(6 * (study == "one"))
    stage.received("one")
    for study in ("one", "unoffered"):
        stage.coordinator("stop", study)
    stage.settle()
    assert stage.received("one").withdrawn
    assert stage.names_routed() == []
    assert stage.coordinator("list").count(" stopped\n") == 2
    stage.start_study("one")
    stage.settle()
    assert not stage.received("one").withdrawn
    assert stage.events() == []
    assert "there is no study two" in stage.coordinator("stop", "two", status=1)


@pytest.mark.parametrize(
    ("status", "output", "cause"),
    [
        (3, "", "its disk is full or fails"),
        (2, "Usage: run\n\nError: federation.yaml: cannot be read\n", "federation.yaml: cannot be read"),
        (1, json.dumps({"message": "controller ended: no memory"}), "controller ended: no memory"),
        (-9, "training", "it was killed by SIGKILL"),
    ],
)
def test_repeated_failures_end_in_a_state_that_names_the_cause_and_stop_no_other_study(stage, status, output, cause):
    stage.failing["bad"] = status, output
    for study in ("bad", "good"):
        stage.start_study(study)
    stage.settle(12)
    assert len(stage.runs) == 5 + 1
    stage.restart()
    stage.settle()
    assert f"bad    failed   {cause}\n" in stage.coordinator("list")
    assert (len(stage.runs), stage.names_routed()) == (1, ["good.fl.example.org"])
    assert stage.events() == [("failed", "bad", None)]

    stage.failing.clear()
    stage.start_study("bad")
    stage.settle()
    assert len(stage.names_routed()) == 2


def test_studies_take_turns_to_start_and_one_that_hangs_keeps_no_other_from_starting(stage, monkeypatch):
    monkeypatch.setattr(service, "_STARTING_AT_ONCE", 1)
    stage.failing["hanging"] = None, ""
    for study in ("one", "two"):
        stage.start_study(study)
    stage.settle(1)
    assert len(stage.runs) == 1
    stage.settle()
    assert len(stage.names_routed()) == 2

    stage.start_study("hanging")
    stage.restart()
    stage.settle()
    assert [run.logs.name for run in stage.runs] == ["hanging"]
    monkeypatch.setattr(supervision, "_TURN_SECONDS", 0)
    stage.settle()
    assert len(stage.names_routed()) == 2


def test_the_name_of_a_study_that_was_deleted_can_be_used_again(stage):
    stage.failing["one"] = 3, ""
    for _ in range(2):
        stage.start_study("one")
        stage.settle(12)
        shutil.rmtree(stage.folder.study("one").root)
        stage.settle()
    assert len(stage.runs) == 2 * 5
    assert stage.events() == [("failed", "one", None)] * 2


def test_damaged_files_invalid_settings_and_a_full_folder_are_reported_and_stop_no_study(stage, monkeypatch):
    for study in ("damaged", "full", "good"):
        stage.start_study(study)
    stage.folder.study("damaged").request_file.write_text("{")
    stage.folder.settings_file.write_text("kind: [")
    write = StudyFolder.write

    def write_unless_full(study, content):
        if study.name == "full":
            raise OSError("No space left on device")
        write(study, content)

    monkeypatch.setattr(StudyFolder, "write", write_unless_full)
    stage.settle()
    assert stage.names_routed() == ["full.fl.example.org", "good.fl.example.org"]
    told = [json.loads(line) for line in (stage.folder.root / "events.jsonl").read_text().splitlines()]
    assert {event["subject"] for event in told} == {"the study damaged", "the study full", "coordinator.yaml"}
    assert "request.json is damaged" in stage.coordinator("list")


def test_certificates_are_renewed_and_offered_without_a_new_approval(stage, monkeypatch):
    class LongAgo(datetime):
        @classmethod
        def now(cls, zone):
            return datetime.now(zone) - timedelta(days=300)

    stage.start_study("one")
    with monkeypatch.context() as earlier:
        earlier.setattr("metisfl_driver.local.folder.preparation.datetime", LongAgo)
        earlier.setattr(service, "datetime", LongAgo)
        stage.settle()
    first = stage.received("one").offer
    stage.settle()
    renewed = stage.received("one").offer
    assert renewed.digest == first.digest
    assert renewed.bundle.spec.tls.ca == first.bundle.spec.tls.ca
    assert renewed.bundle.spec.tls.certificate != first.bundle.spec.tls.certificate
    assert [run.status for run in stage.runs] == [130, None]


def test_the_initial_model_is_copied(stage):
    (stage.project / "start.safetensors").write_bytes(b"weights")
    stage.start_study("one", initialModel={"from": "File", "file": "start.safetensors"})
    (stage.project / "start.safetensors").unlink()
    stage.settle()
    assert Path(stage.runs[0].federation.spec.initial_model.file).read_bytes() == b"weights"


def test_the_shards_of_an_initial_model_are_copied(stage):
    index = '{"weight_map": {"a": "1.safetensors", "b": "2.safetensors"}}'
    files = {"model.safetensors.index.json": index, "1.safetensors": "one", "2.safetensors": "two"}
    (stage.project / "base").mkdir()
    for name, text in files.items():
        (stage.project / "base" / name).write_text(text)
    stage.start_study("one", initialModel={"from": "File", "file": "base"})
    (stage.project / "base").rename(stage.root / "elsewhere")
    stage.settle()
    stage.folder = replace(stage.folder, root=stage.folder.root.rename(stage.root / "restored"))
    stage.restart()
    stage.settle()
    copy = Path(stage.runs[0].federation.spec.initial_model.file)
    assert {file.name: file.read_text() for file in copy.parent.iterdir()} == files


def test_a_moved_folder_keeps_its_initial_model(stage):
    (stage.project / "start.safetensors").write_bytes(b"weights")
    stage.start_study("one", initialModel={"from": "File", "file": "start.safetensors"})
    stage.settle()
    stage.folder = replace(stage.folder, root=stage.folder.root.rename(stage.root / "restored ü"))
    stage.restart()
    stage.settle()
    assert Path(stage.runs[0].federation.spec.initial_model.file).read_bytes() == b"weights"
    stage.start_study("one", initialModel={"from": "File", "file": "start.safetensors"})


def test_neither_a_long_list_of_sites_nor_an_uninvolved_site_causes_a_warning(stage):
    for site in "bcdef":
        card = (stage.folder.sites / "a.pub").read_text()
        (stage.folder.sites / f"{site}.pub").write_text(card.replace("name: a\n", f"name: {site}\n"))
    stage.names = list("abcde")
    (stage.project / "one.yaml").write_text(yaml.safe_dump(stage.federation("one"), default_flow_style=None))
    assert "not offered" not in stage.coordinator("start", "one.yaml")
    stage.settle()
    assert "federation.yaml" not in stage.folder.study("one").log("offer").read_text()
    stage.coordinator("stop", "one")
    stage.settle()
    printed = stage.folder.study("one").log("offer").read_text()
    assert (printed.count("withdrew"), "warning" in printed) == (5, False)


@pytest.mark.parametrize("last_seen", [None, NOW])
def test_a_complete_study_is_withdrawn_only_from_sites_that_it_has_not_seen(stage, monkeypatch, last_seen):
    stage.start_study("one")
    stage.settle()
    stage.received("one")
    learners = [SimpleNamespace(group="a", last_seen=last_seen, connected=False)]
    document = SimpleNamespace(state=FederationState.COMPLETE, learners=learners, evaluators=[])
    monkeypatch.setattr(supervision, "read_record", lambda _: SimpleNamespace(final=True, document=document, ending=""))
    stage.runs[0].status = 0
    stage.settle()
    assert (stage.received("one").withdrawn is None) == bool(last_seen)


def test_what_cannot_work_is_refused_before_anything_changes(stage):
    stage.start_study("one")
    stage.settle()
    (versions := stage.folder.study("one").run.versions).mkdir()
    (versions / "v0.safetensors").touch()
    request = stage.folder.study("one").request()
    site, local = {"name": "a", "external": True, "maxLearners": 1}, {"name": "own", "replicas": 1}
    (stage.project / "rows.csv").write_text("1,2\n")
    for spec, expected in [
        ({"learnerGroups": [site | {"name": "b"}]}, "has no .pub file of b"),
        ({"learnerGroups": [site, local | {"parameters": {"data": "rows.csv"}}]}, "give its absolute path"),
        ({"security": {"tls": {"mode": "Disabled"}}}, "only from federations with TLS"),
        ({"learner": {"entrypoint": "learner:Other", "dataset": "values"}}, "give the study another metadata.name"),
    ]:
        assert expected in stage.start_study("one", status=1, **spec)
    assert stage.folder.study("one").request() == request

    (stage.folder.root / "two.yaml").write_text(yaml.safe_dump(stage.federation("two")))
    assert "files of other studies" in stage.coordinator("start", stage.folder.root / "two.yaml", status=1)
    assert "must be HOST:PORT" in stage.metisfl("coordinator", "init", "--endpoint", "fl.example.org", status=1)


def describe_site(stage, packages):
    spec = {"written": NOW.isoformat(), "datasets": {"values": {"policy": {}}}, "modules": "numpy metisfl_learner"}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SiteDescription", "metadata": {"name": "a"}}
    (stage.folder.sites / "a.description.yaml").write_text(json.dumps(head | {"spec": spec | {"packages": packages}}))


def test_a_site_before_the_oldest_peer_is_refused_and_told_what_to_install(stage):
    describe_site(stage, {"metisfl-operator": "0.10.0"})
    refusal = "a has release 0.10.0 of metisfl-operator, and needs 0.11.0 or later"
    assert refusal in stage.start_study("one", "--force", status=1)

    describe_site(stage, {"metisfl-operator": "0.11.0", "gpu/metisfl-operator": "0.10.0"})
    learner = {"entrypoint": "learner:Mean", "dataset": "values", "environment": "gpu"}
    assert "the environment gpu of a has release 0.10.0" in stage.start_study("one", status=1, learner=learner)
    assert stage.folder.names() == []
    stage.start_study("one")


def test_a_site_that_is_older_than_the_coordinator_is_named(stage, monkeypatch):
    monkeypatch.setattr("metisfl_cli.trial.sites.__version__", "99.0.0")
    describe_site(stage, {"metisfl-operator": "0.11.0"})
    assert "it has release 0.11.0 of MetisFL, which is older than 99.0.0" in stage.start_study("one")


def test_the_unit_runs_the_service_in_its_folder_without_root_privileges(stage):
    unit = stage.coordinator("unit")
    assert f"User={stage.folder.root.owner()}\nWorkingDirectory={stage.folder.root}\n" in unit
    assert "-m metisfl coordinator serve\n" in unit
    assert "AmbientCapabilities=CAP_NET_BIND_SERVICE" in unit


REQUEST = Request(at=NOW, revision=1, digest="", days=30, sites=["a", "b", "c", "judge"], optional_sites=["judge"])


@pytest.mark.parametrize(
    ("state", "connected", "awaited", "members", "expected"),
    [
        ("WaitingForLearners", "a", [], {}, "bc"),
        ("WaitingForLearners", "a", [], {"b-0": Member(has_left=True)}, "c"),
        ("WaitingForLearners", "ac", [], {"b-0": Member(has_left=True, has_declined=True)}, "b"),
        ("Training", "a", ["c-0"], {}, "c"),
        ("Training", "ab", [], {}, ""),
    ],
)
def test_whom_a_study_waits_for(state, connected, awaited, members, expected):
    learners = [LearnerDocument(id=f"{site}-0", group=site, connected=True, activity="Idle") for site in connected]
    document = FederationDocument.model_construct(state=FederationState(state), learners=learners, awaited=awaited)
    yesterday = NOW - timedelta(1)
    found = attendance(REQUEST, document, members, Attendance(awaited={"c": yesterday}), NOW)
    assert found.awaited == {site: yesterday if site == "c" else NOW for site in expected}
    assert {*found.declined, *found.left} == {name[0] for name in members}


def test_an_absent_site_is_named_with_its_time_while_rounds_go_on():
    learners = [LearnerDocument(id=f"{site}-0", group=site, connected=site == "a", activity="Idle") for site in "abc"]
    document = FederationDocument.model_construct(state=FederationState.TRAINING, learners=learners, awaited=[])
    earlier = Attendance(absent=dict.fromkeys("ab", NOW - timedelta(1)))
    found = attendance(REQUEST, document, {"c-0": Member(has_left=True)}, earlier, NOW)
    assert (found.awaited, found.absent) == ({}, {"b": NOW - timedelta(1), "judge": NOW})


def test_waits_and_expiries_are_events_only_when_they_are_due():
    offered = Offered(revision=1, bundles="", expires=NOW + timedelta(30))
    found = Attendance(awaited={"a": NOW}, left={"b": NOW}, not_joined=["a"])

    def due(days, state=State.RUNNING, found=found):
        now, progress = NOW + timedelta(days), Progress(state=state, offered=offered)
        of_study = events.of_study("one", REQUEST, progress, found, timedelta(1), now)
        return [event.kind for event in (*of_study, *events.of_certificate(NOW + timedelta(60), now))]

    assert [due(0), due(1), due(23)] == [["left"], ["left", "waiting"], ["left", "waiting", "offerExpiring"]]
    assert due(23, State.COMPLETE) == ["left", "ended"]
    assert [due(days, found=Attendance()) for days in (45, 46)] == [[], ["certificateExpiring"]]


def test_an_offer_that_fails_is_reported_and_made_again(stage):
    stage.start_study("one")
    key = stage.folder.signing_key
    content = key.read_bytes()
    key.write_text("damaged")
    stage.settle()
    assert stage.service._studies["one"].progress.problem.startswith("it cannot be offered: ")
    key.write_bytes(content)
    stage.settle()
    assert stage.received("one").offer.terms.study == "one"
    assert not stage.service._studies["one"].progress.problem


def test_a_port_that_is_taken_is_named_with_the_setting(stage):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        settings = yaml.safe_load(stage.folder.settings_file.read_text())
        settings["spec"]["listen"] = f"127.0.0.1:{port}"
        stage.folder.settings_file.write_text(yaml.safe_dump(settings))
        stage.restart()
        with pytest.raises(OfferError, match=rf"cannot listen on port {port} of 127\.0\.0\.1: .*spec\.listen"):
            stage.service._listen()
