"""An external site trains on texts only if their persons are named, and a language model only with permission."""

import json

import pytest

from metisfl.sites.earlier_studies import EarlierStudies
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_driver.bundle import HubModel
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.rules import PolicyError
from metisfl_site.confinement import base_model
from metisfl_site.confinement.supervisor import Confinement
from metisfl_site.offers import OfferError, review
from metisfl_site.offers.studies import State
from tests.unit.learner.privacy.policy_terms import LOG, terms
from tests.unit.learner.tables.clinical_notes import declared
from tests.unit.offers.staged import SITE

POLICY_CONFLICTS = review.policy_conflicts
CHATS = {"base": "maker/model", "revision": "a" * 40, "checksum": "sha256:0", "maxLength": "64"}
NOTES = {"table": json.dumps(declared(), separators=(",", ":"))}
NOTES_OF_PERSONS = {"table": json.dumps(declared(person="id"), separators=(",", ":"))}
TEXTS = {"table": {"texts": True}}
MODELS = {"languageModels": True}
UNRELATED = {"unrelatedTexts": True}
JOINED = {"earlier_studies": EarlierStudies(until_0_11=frozenset({"one"}))}


@pytest.mark.parametrize(
    ("study", "policy", "site", "field"),
    [
        (NOTES, None, {}, "unrelatedTexts"),
        (NOTES, TEXTS, {}, "unrelatedTexts"),
        (NOTES, TEXTS | UNRELATED, {}, None),
        (NOTES_OF_PERSONS, None, {}, None),
        (NOTES | {"evaluator": True}, None, {}, None),
        (NOTES, None, {"is_external": False}, None),
        (NOTES, None, JOINED, None),
        (NOTES | {"federation_uid": "two"}, None, JOINED, "unrelatedTexts"),
        ({"parameters": CHATS}, None, {}, "languageModels"),
        ({"parameters": CHATS}, None, JOINED, "languageModels"),
        ({"parameters": CHATS, "evaluator": True}, UNRELATED, {}, "languageModels"),
        ({}, None, {"own_parameters": CHATS}, "languageModels"),
        ({"parameters": CHATS}, MODELS, {}, "unrelatedTexts"),
        ({"parameters": CHATS}, MODELS, JOINED, "unrelatedTexts"),
        ({"parameters": CHATS}, MODELS | UNRELATED, {}, None),
        ({"parameters": CHATS | {"person": "id"}}, MODELS, {}, None),
        ({"parameters": CHATS}, MODELS, {"own_parameters": {"person": "id"}}, None),
        ({"parameters": CHATS}, None, {"is_external": False}, None),
        ({"parameters": {"base": "resnet"}}, None, {}, None),
    ],
)
@pytest.mark.parametrize("is_aggregator", [False, True])
def test_what_a_site_refuses(study, policy, site, field, is_aggregator):
    spec = None if policy is None else PolicySpec.model_validate(policy)
    gate = Gate(SiteSettings(spec, **{"is_external": True, "allows_plain_updates": True, **site}))
    asked = terms(**{"federation_uid": "one", **study})

    def accept():
        gate.accept_for_group(asked, asked.table) if is_aggregator else gate.accept(asked, LOG)

    if field is None:
        accept()
    else:
        with pytest.raises(PolicyError, match=rf"spec\.{field}: .* set {field}: true"):
            accept()


@pytest.fixture
def stage(staged, monkeypatch):
    stage = staged(approval="KnownCode", maxRunning=5)
    monkeypatch.setattr(review, "policy_conflicts", POLICY_CONFLICTS)
    return stage


def allow(stage, policy):
    stage.edit(SITE, lambda spec: spec["datasets"]["values"].update(policy={"plainUpdates": True, **policy}))
    stage.restart()


def receive(stage, name, **parameters):
    learner = {"entrypoint": "learner:Mean", "dataset": "values", "parameters": CHATS | parameters}
    return stage.receive(name, learner=learner)


def test_the_steward_reads_why_a_language_model_needs_permission(stage):
    one = receive(stage, "one")
    refusal = stage.command("approve", "one", one.offer.short_digest, status=1)
    assert "languageModels: true" in refusal
    assert "unrelatedTexts: true" in refusal

    allow(stage, MODELS | UNRELATED)
    stage.command("show", "one", "--html", stage.root / "page.html")
    for text in (stage.command("show", "one"), (stage.root / "page.html").read_text()):
        assert "can repeat its training texts" in " ".join(text.split())
        assert "maker/model from Hugging Face" in text
    stage.accept(one)


def test_known_code_is_approved_only_with_the_same_base(stage):
    allow(stage, MODELS | UNRELATED)
    stage.accept(receive(stage, "one"))
    same, other = receive(stage, "same", rank="4"), receive(stage, "other", base="stranger/model")
    stage.service.attend()
    assert (stage.state(same), stage.state(other)) == (State.APPROVED, State.WAITING)


def test_the_bundle_of_an_offer_names_the_base_that_the_steward_reads(stage):
    offer = receive(stage, "one").offer
    assert offer.bundle.spec.base_model == HubModel(name="maker/model", revision="a" * 40)
    other = offer.terms.model_copy(update={"parameters": CHATS | {"base": "harmless/model"}})
    with pytest.raises(OfferError, match="another base model"):
        offer.model_copy(update={"terms": other}).check(SITE, "one", offer.issued)


def test_a_base_in_a_folder_of_the_coordinator_is_missed_before_the_approval(stage):
    allow(stage, MODELS | UNRELATED)
    receive(stage, "one", base=str(stage.root / "elsewhere"))
    assert "set the parameter base" in " ".join(stage.command("show", "one").split())


@pytest.mark.parametrize(
    ("confinement", "is_own", "is_missed"),
    [("Required", False, True), ("Required", True, False), ("Disabled", False, False)],
)
def test_a_confined_study_needs_a_base_that_the_site_names(stage, tmp_path, confinement, is_own, is_missed):
    allow(stage, MODELS | UNRELATED)
    receive(stage, "one", base=str(tmp_path))
    stage.edit(SITE, lambda spec: spec.update(confinement=confinement))
    if is_own:
        stage.edit(SITE, lambda spec: spec["datasets"]["values"]["parameters"].update(base=str(tmp_path)))
    assert ("set the parameter base" in " ".join(stage.command("show", "one").split())) == is_missed


@pytest.mark.parametrize("policy", [None, {}, MODELS | {"parameters": {"base": ["other/model"], "revision": ["*"]}}])
def test_a_base_that_the_policy_does_not_allow_is_not_fetched(policy, monkeypatch):
    monkeypatch.delattr(base_model, "output_of")
    spec = None if policy is None else PolicySpec.model_validate(policy)
    assert base_model.with_base_model(Confinement(), HubModel.of(CHATS), spec) == Confinement()


def test_only_the_site_can_make_a_folder_readable_as_the_base(tmp_path):
    policy = PolicySpec.model_validate(MODELS)
    named_by_study = HubModel.of(CHATS | {"base": str(tmp_path)})
    assert base_model.with_base_model(Confinement(), named_by_study, policy).readable == []
    own = Confinement(parameters={"base": str(tmp_path)})
    assert base_model.with_base_model(own, HubModel.of(CHATS), policy).readable == [tmp_path]
