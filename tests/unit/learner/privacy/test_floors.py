"""What an external site refuses and withholds without having chosen anything."""

import json

import pytest

from metisfl import logs
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.sites.earlier_studies import EarlierStudies
from metisfl.sites.ledger import open_ledger
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl.wire.sums import Summands
from metisfl_driver.bundle import OF_SITE_AGGREGATOR, BundleSpec, make_bundle
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy import floors
from metisfl_learner.privacy.budgets import Budgets
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger, SiteChoices
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.privacy.site_rules import resolve
from metisfl_learner.terms import Terms
from metisfl_learner.warnings.pending_warnings import PendingWarnings
from metisfl_site.environment import is_of_own_aggregator

LOG = logs.logger(__name__)
MASKS = {"secure_aggregation": pb.SecureAggregation(min_contributors=3)}
ANALYSES = {"analyses": json.dumps([{"name": "baseline", "type": "Table"}])}
CONSENT = {"allows_plain_updates": True}


def table(**fields):
    return {"table": json.dumps({"columns": [{"name": "age"}], **fields})}


def noise(epsilon):
    return {"differential_privacy": pb.DifferentialPrivacy(epsilon=epsilon, delta=1e-5, clip_norm=1)}


def response(**fields):
    return pb.JoinResponse(**{"codec": model_pb2.CODEC_FLOAT32, "federation_uid": "one", **fields})


@pytest.fixture
def join(tmp_path):
    """Returns the gate of an external site that has accepted a federation's terms."""

    def join(study, policy=None, **site):
        spec = None if policy is None else PolicySpec.model_validate(policy)
        gate = Gate(SiteSettings(spec, **{"is_external": True, **site}), budgets=Budgets(tmp_path))
        gate.accept(Terms.of(response(**study)), LOG)
        return gate

    return join


WIDE = table(columns=[{"name": "(numbers)", "names": [f"gene{number}" for number in range(501)]}])
POSTCODES = table(columns=[{"name": "code", "type": "Category", "values": [*map(str, range(251))], "other": "0"}])
NAMED = {"parameters": {"data": "/etc/passwd"}}


@pytest.mark.parametrize(
    ("study", "policy", "site", "field"),
    [
        ({}, None, {}, "plainUpdates"),
        ({}, {}, {}, "plainUpdates"),
        ({"accept": ["UnitsDiffer"]}, None, {}, "plainUpdates"),
        ({}, {"plainUpdates": False}, CONSENT, "plainUpdates"),
        (noise(1000), None, {}, "plainUpdates"),
        (table(statistics="Only"), None, {}, "plainUpdates"),
        (table() | ANALYSES, None, {}, "plainUpdates"),
        (table() | ANALYSES | MASKS | {"evaluator": True}, None, {}, "plainUpdates"),
        (table(minCount=10) | MASKS, None, {}, "table.minCount"),
        (table(minCount=1) | ANALYSES, {"analyses": ["Table"]}, CONSENT, "table.minCount"),
        (table(minCount=1), {"table": {"maxColumns": 5}}, CONSENT, "table.minCount"),
        (WIDE | MASKS, None, {}, "table.maxColumns"),
        (POSTCODES | MASKS, {"table": {"otherValues": True}}, {}, "table.maxValues"),
        (NAMED | MASKS, None, {}, "parameters"),
        (NAMED | {"evaluator": True}, None, {}, "parameters"),
        (NAMED, {"parameters": {"data": ["*"]}}, CONSENT, "parameters"),
        ({"parameters": {"data": "*"}}, {"parameters": {"data": ["*"]}}, CONSENT, "parameters"),
    ],
)
def test_a_site_refuses(join, study, policy, site, field):
    with pytest.raises(PolicyError, match=rf"spec\.{field}:"):
        join(study, policy, **site)


@pytest.mark.parametrize(
    ("study", "policy", "site"),
    [
        (table() | MASKS, None, {}),
        (noise(8), None, {}),
        (noise(20), {"differentialPrivacy": {"maxEpsilon": "20"}}, {}),
        ({"evaluator": True}, None, {}),
        ({}, None, CONSENT),
        ({}, {"plainUpdates": True}, {}),
        (table(minCount=1) | MASKS, {"table": {"minCount": 0}}, {}),
        (WIDE | MASKS, {"table": {"maxColumns": 501}}, {}),
        (NAMED | MASKS, None, {"own_parameters": {"data": "mine.csv"}}),
        (NAMED | MASKS, {"parameters": {"data": ["/etc/passwd"]}}, {}),
        (NAMED | table(minCount=1), None, {"is_external": False}),
        (NAMED | table(minCount=1), None, {"is_behind_aggregator": True}),
    ],
)
def test_a_site_takes_part(join, study, policy, site):
    join(study, policy, **site)


def loss():
    return [model_pb2.Metric(name="loss", value=0.5)]


def ignore(*_):
    pass


@pytest.mark.parametrize(
    ("examples", "policy", "is_sent"),
    [(11, None, True), (10, None, False), (10, {}, False), (1, {"minExamples": 1}, True)],
)
def test_metrics_of_few_held_out_examples_are_withheld_despite_consent(join, examples, policy, is_sent):
    evaluation = pb.Evaluation(examples=examples, metrics=loss(), local_baseline=loss(), undefined_metrics=["auc"])
    join({}, policy, **CONSENT).release_evaluation(evaluation, ignore, protected=False)
    parts = (evaluation.metrics, evaluation.local_baseline, evaluation.undefined_metrics)
    assert list(map(len, parts)) == [is_sent] * 3


@pytest.mark.parametrize(
    ("examples", "steps", "site", "is_sent"),
    [(11, 0, {}, True), (10, 0, {}, False), (100, 1, {}, False), (100, 2, {}, True), (3, 1, CONSENT, True)],
)
def test_a_masked_update_of_few_examples_leaves_without_its_loss(join, examples, steps, site, is_sent):
    gate = join(MASKS, **site)
    gate.accept_examples(examples)
    gate.begin_training(pb.Task(training=pb.Training(steps=steps, batch_size=8)), LOG)
    report = pb.TrainingReport(examples=examples, metrics=loss())
    gate.release_update(report, ignore)
    assert bool(report.metrics) == is_sent


def test_an_encrypted_update_needs_no_consent_but_enough_examples(join):
    terms = Terms.of(response())
    encrypted = Terms(**vars(terms) | {"encryption": pb.Encryption(scheme="Swarm")})
    limits = join(MASKS).rules
    assert not floors.needs_consent(limits, encrypted)
    floors.check_examples(limits, encrypted, 11)
    with pytest.raises(PolicyError, match="minExamples"):
        floors.check_examples(limits, encrypted, 10)
    floors.check_examples(join(MASKS, **CONSENT).rules, encrypted, 1)


def test_only_the_column_statistics_of_a_swarm_need_consent():
    site = resolve(SiteSettings(is_external=True))

    def encrypted(scheme, **study):
        return Terms.of(response(encryption=pb.Encryption(scheme=scheme), **study))

    def join(limits, terms):
        for check in floors.checks(limits, terms):
            check()

    with pytest.raises(PolicyError, match=r"plainUpdates: .* column statistics"):
        join(site, encrypted("Swarm", **table()))
    join(resolve(SiteSettings(is_external=True, **CONSENT)), encrypted("Swarm", **table()))
    join(site, encrypted("Swarm", **table(statistics="Disabled", scaling="None")))
    join(site, encrypted("Ckks", **table()))
    floors.check_statistics(site, encrypted("Ckks", **table()), 100)

    late = encrypted("Swarm", **table(), statistics="{}")
    join(site, late)
    with pytest.raises(PolicyError, match="plainUpdates"):
        floors.check_statistics(site, late, 100)


def test_consent_does_not_lift_the_floor_of_a_study_that_only_asks_for_sums(join):
    def begin(study):
        return join(study, **CONSENT).begin_sums(Terms.of(response(**study)), 10, LOG, PendingWarnings(), list)

    begin(table())
    begin(table(statistics="Only") | MASKS)
    with pytest.raises(PolicyError, match="minExamples"):
        begin(table(statistics="Only"))
    with pytest.raises(PolicyError, match="minExamples"):
        begin(table() | ANALYSES).release_answer("", Summands((0, 200, 10), []))


async def test_only_a_study_that_an_earlier_release_has_joined_has_no_floors(join, tmp_path):
    open_ledger(tmp_path).append("terms", {"federationUid": "one", **NAMED})
    await Ledger(tmp_path, site=SiteChoices("a:B", {}, allows_plain_updates=False)).joined(
        response(federation_uid="two")
    )
    earlier = {"earlier_studies": EarlierStudies.read(tmp_path)}
    assert not join(NAMED | table(minCount=1), **earlier).rules.has_floors
    join({"federation_uid": "restored", "earlier_uids": ["one"]}, **earlier)
    for study in ({"federation_uid": "two"}, {"parameters": {"data": "/etc/shadow"}}):
        with pytest.raises(PolicyError):
            join(study, **earlier)


async def test_the_ledger_says_which_studies_began_with_release_0_11(tmp_path):
    open_ledger(tmp_path).append("terms", {"federationUid": "one", "allowsPlainUpdates": False})
    ledger = Ledger(tmp_path, site=SiteChoices("a:B", {}, allows_plain_updates=False))
    for uid in ("one", "two"):
        await ledger.joined(response(federation_uid=uid))
    assert EarlierStudies.read(tmp_path) == EarlierStudies({}, frozenset({"one"}))


def test_terms_that_are_refused_lift_no_floor(join):
    gate = join(MASKS, earlier_studies=EarlierStudies({"earlier": None}))
    with pytest.raises(FatalError, match="To accept the weaker protection"):
        gate.accept(Terms.of(response(federation_uid="earlier")), LOG)

    evaluation = pb.Evaluation(examples=10, metrics=loss())
    gate.release_evaluation(evaluation, ignore, protected=True)
    assert not evaluation.metrics


@pytest.mark.parametrize(
    ("site", "table_policy", "least"),
    [
        ({}, None, 0),
        ({"is_external": True}, None, 11),
        ({"is_group_member": True}, None, 11),
        ({"is_group_member": True}, {}, 11),
        ({"is_group_member": True}, {"minCount": 5}, 5),
        ({"is_external": True}, {"otherValues": True}, 0),
    ],
)
def test_the_learners_that_see_a_sites_rows_pool_its_rare_values(site, table_policy, least):
    policy = None if table_policy is None else PolicySpec.model_validate({"table": table_policy})
    assert resolve(SiteSettings(policy, **site)).pools_below == least


@pytest.mark.parametrize(
    ("name", "endpoint", "is_own"),
    [
        (OF_SITE_AGGREGATOR, "10.0.0.5:50051", True),
        (OF_SITE_AGGREGATOR, "[::1]:50051", True),
        (OF_SITE_AGGREGATOR, "198.41.0.4:443", False),
        (None, "10.0.0.5:50051", False),
    ],
)
def test_a_bundle_leads_to_the_own_aggregator_only_in_a_private_network(name, endpoint, is_own):
    """Addresses are only parsed."""
    spec = BundleSpec(federation="study", group="others", max_learners=1, endpoint=endpoint, entrypoint="a:B")
    assert is_of_own_aggregator(make_bundle(spec, name)) == is_own
