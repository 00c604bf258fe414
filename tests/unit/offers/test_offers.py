"""Offers from the coordinator's files to the steward's terminal, without a controller."""

import functools
import http.server
import io
import random
import shlex
import stat
import threading
import zipfile
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.terms import training_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicySpec
from metisfl.spec import parse_federation
from metisfl_cli.offer_making import OfferedFederation
from metisfl_driver.local.folder.bundles import write_bundles
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.submission.objects import zipped
from metisfl_learner.privacy.approval import Approval
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.tasks.local import LocalTerms
from metisfl_site.offers import OfferError, review
from metisfl_site.offers.conflicts import conflicts
from metisfl_site.offers.daemon import service_lock
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.format import keys
from metisfl_site.offers.format.code import files_of
from metisfl_site.offers.format.inbox import Inbox
from metisfl_site.offers.format.offer import MAX_BYTES, seal, unseal
from metisfl_site.offers.serving import service
from metisfl_site.offers.settings import read_cards
from metisfl_site.offers.studies import Received, State
from tests.support.consortium import LEARNER, Consortium
from tests.unit.offers.samples import NOISE, study

pytestmark = pytest.mark.extended


def prepare(group, study, **spec):
    """The folder of a run as it is when its controller has started."""
    federation, folder = parse_federation(group.federation(study, **spec)), RunFolder(group.root / study)
    write_bundles(federation, folder, prepare_run(folder, federation, resume=False), "127.0.0.1:1")


@pytest.fixture
def group(tmp_path):
    """Two sites. site-a has received the offer of the study `one`."""
    group = Consortium(tmp_path, ["site-a", "site-b"])
    prepare(group, "one")
    group.offer("one")
    group.site("site-a", "list")
    return group


def current(group):
    return SiteFolder(group.root / "site-a").study("one")


def sealed(group, signer=None, to="site-a", **changes):
    """A later version of the offer."""
    offer = current(group).offer
    fields = {name: getattr(offer, name) for name in type(offer).model_fields}
    offer = type(offer)(**fields | {"issued": datetime.now(UTC)} | changes)
    return seal(
        offer, signer or keys.read_signing_key(group.root / "signing"), read_cards(group.root / "cards")[to].key
    )


def deliver(group, content, study="one"):
    Inbox(str(group.root / "inbox"), "site-a").put(study, content)


def link():
    content, entry = io.BytesIO(), zipfile.ZipInfo("learner.py")
    entry.external_attr = (stat.S_IFLNK | 0o777) << 16
    with zipfile.ZipFile(content, "w") as archive:
        archive.writestr(entry, "../site.key")
    return content.getvalue()


def with_file(name, content=b""):
    return lambda group: sealed(group, archive=zipped({"learner.py": b"", name: content}))


DAY = timedelta(days=1)
REFUSALS = {
    "cut short": (lambda group: sealed(group)[:-1], "damaged"),
    "empty": (lambda group: b"", "damaged"),
    "oversized": (lambda group: bytes(MAX_BYTES + 1), "larger than 4 MB"),
    "expired": (lambda group: sealed(group, expires=datetime.now(UTC) - DAY), "expired on"),
    "replayed": (lambda group: sealed(group, issued=datetime.now(UTC) - DAY), "replay"),
    "from the future": (lambda group: sealed(group, issued=datetime.now(UTC) + 9 * DAY), "clock"),
    "other signer": (lambda group: sealed(group, Ed25519PrivateKey.generate()), "not signed with the key"),
    "other key": (lambda group: sealed(group, to="site-b"), "another site's key"),
    "other site": (lambda group: sealed(group, site="site-b"), "for the site site-b"),
    "other study": (
        lambda group: sealed(group, terms=current(group).offer.terms.model_copy(update={"study": "two"})),
        "another study",
    ),
    "link": (lambda group: sealed(group, archive=link()), "is a link"),
    "no archive": (lambda group: sealed(group, archive=b"text"), "archive of the code is damaged"),
    "parent": (with_file("a/../../x.py"), "not a file inside its folder"),
    "absolute": (with_file("/x.py"), "not a file inside its folder"),
    "control character": (with_file("a\x1b[2J.py"), "control characters"),
    "same name": (with_file("LEARNER.py"), "twice"),
    "file as folder": (with_file("learner.py/x.py"), "twice"),
    "bytecode": (with_file("__pycache__/learner.pyc"), "compiled"),
    "binary": (with_file("x.txt", b"\x7fELF\0"), "binary"),
    "hidden code": (with_file("x.py", b"# coding: utf-7\n#+AAo-print(1)"), "another encoding"),
    "expands": (with_file("x.txt", b" " * 10_000_001), "10 MB"),
}


@pytest.mark.parametrize("case", REFUSALS)
def test_an_offer_is_refused_in_one_line_and_changes_nothing(group, case):
    def stored():
        return {file: file.read_bytes() for file in (group.root / "site-a").rglob("*") if file.is_file()}

    make, expected = REFUSALS[case]
    before, usual = stored(), group.site("site-a", "list").splitlines()
    deliver(group, make(group))
    (line,) = set(group.site("site-a", "list").splitlines()) - set(usual)
    assert line.startswith("the offer of one is refused: ")
    assert expected in line
    assert line.isprintable()
    assert stored() == before


def test_any_changed_bit_is_noticed(group):
    content, chance = sealed(group), random.Random(0)
    signer = keys.read_signing_key(group.root / "signing").public_key()
    key = keys.site_key(group.root / "site-a" / "site.key")
    assert unseal(content, signer, key).files == {"learner.py": LEARNER.encode()}
    for position in [*range(130), *chance.sample(range(len(content)), 100), len(content) - 1]:
        changed = bytearray(content)
        changed[position] ^= 1 << chance.randrange(8)
        with pytest.raises(OfferError):
            unseal(bytes(changed), signer, key)


def test_a_damaged_archive_raises_nothing_else():
    archive, chance, refused = zipped({"a.py": b"print(1)\n" * 9, "b/c.py": b"#"}), random.Random(0), 0
    for _ in range(2000):
        changed = bytearray(archive)
        changed[chance.randrange(len(changed))] = chance.randrange(256)
        try:
            files_of(bytes(changed))
        except OfferError:
            refused += 1
    assert refused > 500


def test_a_renewed_offer_stays_approved_and_a_changed_one_does_not(group):
    folder, now = SiteFolder(group.root / "site-a"), datetime.now(UTC)
    assert current(group).state(now + 31 * DAY) is State.EXPIRED
    assert "cannot resume one" in group.site("site-a", "resume", "one", status=1)
    with pytest.raises(OfferError, match="another digest"):
        folder.decide("one", "approve", "")
    folder.decide("one", "approve", current(group).offer.short_digest)
    group.offer("one")
    assert "one    approved" in group.site("site-a", "list")
    group.site("site-a", "pause", "one")
    deliver(group, sealed(group, terms=current(group).offer.terms.model_copy(update={"rounds": 4})))
    assert "one    waiting" in group.site("site-a", "list")
    assert "cannot resume one" in group.site("site-a", "resume", "one", status=1)


def test_an_offer_cannot_take_the_short_digest_of_an_earlier_one(group):
    offer = current(group).offer
    earlier = Received(offer=offer, checksum="", digests=[offer.short_digest.ljust(64, "0")])
    with pytest.raises(OfferError, match="begins alike"):
        earlier.followed_by(offer.model_copy(update={"issued": offer.issued + DAY}), "")


def test_show_has_the_expressions_and_the_policy_must_allow_them(group):
    derived = [{"name": "old", "value": "age >= 65"}]
    prepare(group, "two", table={"columns": [{"name": "age"}]}, derived=derived, where="age >= 18")
    group.offer("two")
    shown = group.site("site-a", "show", "two")
    for expected in ("'old' = age >= 65", "where age >= 18", "\n  expressions: ", "It cannot be approved"):
        assert expected in shown


def test_show_has_the_warnings_that_the_learner_would_log_after_the_approval(group):
    table = group.root / "stays.csv"
    table.write_text("days,age\n" + "".join(f"{1 + row % 25},\n" for row in range(200)) + "44,\n51,\n")
    policy = {"analyses": ["Table"], "expressions": True, "rowSets": "Warn"}
    group.edit("site-a", lambda spec: spec["datasets"]["values"].update(policy=policy, parameters={"data": str(table)}))
    study = {"table": {"columns": [{"name": "days"}, {"name": "age"}]}, "where": "days <= 30", "termination": {}}
    analyses = [{"name": "stays", "type": "Table", "columns": ["days", "age"]}]
    prepare(group, "two", learner={"dataset": "values"}, analyses=analyses, **study)
    group.offer("two")

    shown = group.site("site-a", "show", "two")
    warnings = shown.partition("its learner will answer despite these warnings:")[2].partition("Missing packages")[0]
    assert "the rows for which 'days <= 30' is false in analysis stays of study two are those of only 2 p" in warnings
    assert "To approve: " in shown

    prepare(group, "three", table=study["table"] | {"target": "days"})
    group.offer("three")
    warnings = group.site("site-a", "show", "three").partition("despite these warnings:")[2]
    assert "'age'" in warnings.partition("Missing packages")[0]


def test_show_has_the_difference_conflicts_and_missing_packages_as_text(group):
    SiteFolder(group.root / "site-a").decide("one", "approve", current(group).offer.digest)
    (group.project / "learner.py").write_text(f"{LEARNER}import no_such_module  # \x1b[2J\u202e\rx = 1\n", newline="")
    (group.project / "requirements.txt").write_text("numpy<1\n")
    learner = {"entrypoint": "learner:Mean", "dataset": "values", "parameters": {"note": "\x1b]0;x\x07\nrounds 1"}}
    table = {"columns": [{"name": "age"}, {"name": "na\x9bme"}]}
    prepare(group, "two", learner=learner, table=table, training={"batchSize": 2})
    group.offer("two")
    policy = {"minBatchSize": 16, "table": {"columns": ["age"]}, "secureAggregation": {}, "parameters": {}}
    group.edit("site-a", lambda spec: spec["datasets"]["values"].update(policy=policy))
    shown = group.site("site-a", "show", "two")
    assert shown.replace("\n", "").isprintable()
    assert "    +import no_such_module  # \\x1b[2J\\u202e\n    +x = 1\n" in shown
    assert "def train" not in shown
    for expected in (
        "minBatchSize: ",
        "table.columns: ",
        "secureAggregation: ",
        "parameters: ",
        "module no_such_module",
    ):
        assert f"\n  {expected}" in shown
    assert "numpy<1 (this site has " in shown
    assert "not masked: the coordinator can read each one" in shown
    assert "It cannot be approved" in shown
    printed = shlex.split(shown.rpartition("Afterwards: metisfl ")[2])
    assert "conflicts with the site's policy" in group.metisfl(*printed, user="site-a", status=1)
    assert not group.imports.exists()


def test_a_study_of_statistics_asks_for_no_training_and_gets_none(group):
    prepare(group, "two", table={"columns": [{"name": "age"}], "statistics": "Only"})
    group.offer("two")
    group.edit("site-a", lambda spec: spec["datasets"]["values"].update(policy={"minBatchSize": 64}))
    shown = group.site("site-a", "show", "two")
    assert "Conflicts with the policy: none" in shown
    leaving = shown.partition("What leaves this site:\n")[2].partition("Conflicts")[0]
    labels = [line.split()[0] for line in leaving.splitlines()]
    assert labels == ["sizes", "statistics", "consent", "trust", "limits", "software", "warnings", "presence", "errors"]
    terms = SiteFolder(group.root / "site-a").study("two").offer.terms
    approval, task = Approval(terms, {}), pb.Task(round=1, training=training_of(terms.training, 0).message())
    approval.check_statistics()
    checks = (lambda: approval.check_training(task, 0), lambda: approval.check_evaluation(0))
    for check in (*checks, approval.check_initial_model):
        with pytest.raises(PolicyError, match=r"spec\.approval"):
            check()


def test_a_refused_analysis_names_all_that_the_policy_must_list(group):
    analyses = [{"name": name, "type": "Table"} for name in ("first", "second")]
    analyses.append({"name": "slope", "type": "Glm", "family": "Gaussian", "outcome": "days", "terms": ["age"]})
    table = {"columns": [{"name": "days"}, {"name": "age"}]}
    prepare(group, "two", learner={"dataset": "values"}, table=table, analyses=analyses)
    group.offer("two")
    group.site("site-a", "list")
    terms = SiteFolder(group.root / "site-a").study("two").offer.terms
    assert conflicts(PolicySpec(), terms, {}) == [
        "analyses: Table, of analysis first, is not allowed; the list must have Table, Glm"
    ]


def test_a_steward_reads_what_the_options_of_a_model_send(group):
    model = {"name": "odds", "type": "Glm", "family": "Binomial", "outcome": "died", "terms": ["age"]}
    model |= {"heterogeneity": True, "performance": True, "subgroups": {"of": "age", "by": "sex"}}
    columns = [{"name": "age"}, {"name": "died"}, {"name": "sex", "type": "Category", "values": ["f", "m"]}]
    prepare(group, "two", learner={"dataset": "values"}, table={"columns": columns}, analyses=[model])
    group.offer("two")
    assert "with this site's name" not in group.site("site-a", "show", "two")
    consenting = {"showOwnSums": True, "regressionDetails": "Always"}
    group.edit("site-a", lambda spec: spec["datasets"]["values"].update(policy=consenting))
    shown = " ".join(group.site("site-a", "show", "two").split())
    for text in ("show them with this site's name", "with subgroups: the sums", "histograms of predicted risks"):
        assert text in shown
    of_few_rows = ("in each decile", "leaves out a small subgroup", "each group that a term compares", "Brier score")
    assert all(text in shown for text in of_few_rows)
    for policy in ({}, {"table": {"minCount": 11}}, {"regressionDetails": "Masked"}):
        group.edit("site-a", lambda spec, policy=policy: spec["datasets"]["values"].update(policy=policy))
        shown = " ".join(group.site("site-a", "show", "two").split())
        assert not any(text in shown for text in of_few_rows)
        assert "refuses that model if it has a small subgroup" in shown


def test_a_steward_reads_which_metrics_go_into_masked_totals(tmp_path):
    def shown(**policy):
        group.edit("site-a", lambda spec: spec["datasets"]["values"].update(policy=policy))
        return " ".join(group.site("site-a", "show", "two").split())

    group = Consortium(tmp_path, ["site-a", "site-b", "site-c"])
    prepare(group, "two", privacy={"secureAggregation": {"metrics": "Masked"}})
    group.offer("two")
    assert "metrics all that the code reports; from at most" in shown()
    listed = shown(metrics=["loss"], maskedMetrics=["auc", "loss"])
    assert "metrics loss, auc; from at most" in listed
    assert "only exact totals over at least 3 sites" in listed
    assert "this site's own values" not in listed
    assert "metrics none: the policy withholds them" in shown(metrics=[])


def test_a_signing_key_is_never_replaced(tmp_path):
    first = keys.new_signing_key(tmp_path / "signing")
    with pytest.raises(OfferError, match="sites may trust it"):
        keys.new_signing_key(tmp_path / "signing")
    assert keys.read_signing_key(tmp_path / "signing").public_key() == first


def test_a_steward_sees_the_analyses_and_approves_only_those(group):
    curves = {"name": "curves", "type": "KaplanMeier", "time": "days", "event": "died"}
    study = {"learner": {"dataset": "values"}, "table": {"columns": [{"name": "days", "max": "99"}, {"name": "died"}]}}
    for name, step in (("two", "7"), ("three", "1")):
        prepare(group, name, **study, analyses=[curves | {"timeStep": step}])
        group.offer(name)
    shown = group.site("site-a", "show", "two")
    assert "curves: KaplanMeier, time 'days', event 'died', timeStep '7'" in shown
    assert "curves: events and censored rows in each step of time" in shown
    assert "analyses: KaplanMeier, of analysis curves, is not allowed" in shown
    two, three = (SiteFolder(group.root / "site-a").study(name).offer for name in ("two", "three"))
    assert (two.files, review.is_known(two, [two]), review.is_known(three, [two])) == ({}, True, False)
    policy = PolicySpec(analyses=["KaplanMeier"], min_time_step="7", max_trainings=0)
    assert conflicts(policy, two.terms, {}) == []
    assert conflicts(policy, three.terms, {}) == [
        "minTimeStep: analysis curves has timeStep 1, and must have 7 or more"
    ]
    asked = parse_federation(group.federation("two", **study, analyses=[curves | {"timeStep": "7"}]))
    terms = LocalTerms(asked, PartitionPlan.of(asked.spec), two.terms.federation_uid).of("site-a", 0)
    Approval(two.terms, {}).check_terms(terms)
    for other in ("", terms.analyses.replace('"7"', '"1"')):
        with pytest.raises(PolicyError, match="has not approved these analyses"):
            Approval(two.terms, {}).check_terms(replace(terms, analyses=other))


def test_a_run_that_has_ended_is_not_offered(group):
    RunFolder(group.root / "one").summary.write_text('{"final": true}')
    with pytest.raises(OfferError, match="has ended"):
        OfferedFederation.of_run(group.root / "one")
    complete = group.federation("one") | {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}
    with pytest.raises(OfferError, match="has ended"):
        OfferedFederation.in_cluster(SimpleNamespace(namespace="lab", get=lambda path: complete), "one", None)


def test_a_missing_inbox_is_named(group):
    group.edit("site-a", lambda spec: spec.update(inbox="unmounted"))
    assert f"there is no folder {group.root}/site-a/unmounted;" in group.site("site-a", "list")


def test_a_study_that_waits_for_its_turn_says_so(group, monkeypatch):
    running = {"ending": lambda: None, "is_cut_off": False, "is_stopping": False}
    monkeypatch.setattr(service, "JoinProcess", lambda place, offer, plan: SimpleNamespace(plan=plan, **running))
    prepare(group, "two")
    group.offer("two")
    group.edit("site-a", lambda spec: spec.update(maxRunning=1))
    group.site("site-a", "list")
    folder = SiteFolder(group.root / "site-a")
    for name in folder.names():
        folder.decide(name, "approve", folder.study(name).offer.digest)
    service.Service(folder).step()
    assert "one    approved" in group.site("site-a", "list")  # Nothing runs without the service.
    with service_lock.taken(folder.root):
        listed = group.site("site-a", "list")
    assert "one    running" in listed
    assert "two    approved  values    spec.maxRunning is reached; it waits for one to end" in listed


def test_only_the_same_class_of_the_same_code_is_known_for_a_data_set(group):
    offer = current(group).offer
    assert review.is_known(offer, [offer])
    for change in ({"dataset": "other"}, {"entrypoint": "learner:Other"}):
        assert not review.is_known(offer.model_copy(update={"terms": offer.terms.model_copy(update=change)}), [offer])


def test_a_site_in_the_projects_folder_and_federation_files_are_not_offered(group):
    (group.project / "one.yaml").write_text((group.root / "one" / "federation.yaml").read_text())
    (group.root / "site-b").rename(group.project / "site-b")
    (group.project / "site-b" / "earlier.py").touch()
    assert "code: learner.py\n" in group.offer("one")


def test_offers_go_through_an_object_store_and_a_web_server(group):
    (bucket := group.root / "bucket").mkdir()
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=group.root)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        address = f"http://127.0.0.1:{server.server_port}/bucket?signature=secret"
        group.edit("site-b", lambda spec: spec.update(inbox=address))
        assert f"no study has been offered in {address.partition('?')[0]}?…" in group.site("site-b", "list")
        options = ["--sites", group.root / "cards", "--sign", group.root / "signing", "--to", bucket.as_uri()]
        group.metisfl("offer", group.root / "one", *options)
        assert "one    waiting" in group.site("site-b", "list")
        (bucket / "site-b" / "index").write_text(f"../site {'0' * 64}\n")
        listed = group.site("site-b", "list")
        server.shutdown()
    assert "is not an index" in listed
    assert "secret" not in listed.partition("the inbox cannot be used")[2]


def test_a_learner_joins_only_on_the_approved_terms():
    approved, terms = study(privacy=NOISE | {"secureAggregation": {"minContributors": 3}})
    terms = replace(terms, secure_aggregation=pb.SecureAggregation(min_contributors=3))
    approval = Approval(approved, {"data": "own"})
    approval.check_terms(replace(terms, parameters={"hidden": "*", "data": "overridden"}))
    for wider in (
        {"federation_uid": "other"},
        {"evaluator": True},
        {"parameters": {"hidden": "1"}},
        {"parameters": {}},
        {"parameters": {"hidden": "*", "more": ""}},
        {"table": ""},
        {"table": terms.table.replace("age", "name")},
        {"secure_aggregation": None},
        {"secure_aggregation": pb.SecureAggregation()},
        {"differential_privacy": None},
        {"differential_privacy": pb.DifferentialPrivacy(epsilon=3, delta=1e-5, clip_norm=1)},
    ):
        with pytest.raises(PolicyError, match=r"spec\.approval"):
            approval.check_terms(replace(terms, **wider))


def test_a_learner_does_only_the_approved_tasks():
    approved, _ = study()
    approval = Approval(approved, {})

    def train(done=10, number=3, baseline=False, **settings):
        training = replace(training_of(approved.training, 0), **settings).message()
        approval.check_training(pb.Task(round=number, training=training, local_baseline=baseline), done)

    train(batch_size=32, learning_rate=0.5)
    approval.check_evaluation(12)
    wider = ({"done": 11}, {"number": 4}, {"baseline": True}, {"batch_size": 15}, {"steps": 1}, {"epochs": 3})
    checks = [approval.check_statistics, lambda: approval.check_evaluation(13)]
    for check in [*checks, *(functools.partial(train, **each) for each in wider)]:
        with pytest.raises(PolicyError, match=r"spec\.approval"):
            check()


def test_conflicts_that_a_learner_would_only_find_in_a_task_are_known_beforehand():
    approved, _ = study(training={"batchSize": 16, "steps": 2}, table={"columns": [{"name": "age"}]})
    policy = PolicySpec(min_examples=33, send_statistics=False, entrypoints=[], min_batch_size=16)
    fields = {line.partition(":")[0] for line in conflicts(policy, approved, {})}
    assert fields == {"minExamples", "sendStatistics", "entrypoints"}
    assert conflicts(PolicySpec(min_examples=32), approved, {}) == []
