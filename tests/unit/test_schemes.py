"""A spec has one scheme, learners derive the same one from their terms, and no table lacks its row."""

import pytest

from metisfl.encryption.keys import ModelKey
from metisfl.federation.terms import common_terms
from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.schemes import Scheme
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec.noise import Noise
from metisfl.wire.encrypted import METADATA_KEY, EncryptedModel, encrypted_layout, encryption_in
from metisfl.wire.layout import Layout, TensorSpec
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.safeguards import Safeguards
from metisfl_learner.terms import Terms
from tests.support.grouped_federations import federation

LAYOUT = Layout((TensorSpec("w", "float32", (3,), trainable=True),))
SETTINGS = {
    Scheme.CLEAR: {},
    Scheme.MASKS: {"privacy": {"secureAggregation": {}}},
    Scheme.SWARM: {"topology": {"type": "Swarm"}},
    Scheme.CKKS: {"privacy": {"secureAggregation": {"type": "Ckks"}}},
}
HIDDEN_LEARNERS = {
    "privacy": {"differentialPrivacy": {"unit": "Learner", "epsilon": "1"}},
    "selection": {"type": "Poisson", "poisson": {"probability": "0.5"}},
    "aggregation": {"weighting": "Participants"},
}
# What a Join carries: its fields, the capability that it requires, and the scheme that the learner derives.
JOINS = {
    Scheme.CLEAR: ([], Scheme.CLEAR),
    Scheme.MASKS: (["secure_aggregation"], Scheme.MASKS),
    Scheme.SWARM: (["encryption"], Scheme.SWARM),
    Scheme.CKKS: (["encryption"], Scheme.CKKS),
}


@pytest.mark.parametrize(("scheme", "settings"), [*SETTINGS.items(), (Scheme.CLEAR, HIDDEN_LEARNERS)])
def test_a_scheme_gets_from_the_spec_to_the_learner(scheme, settings):
    assert set(SETTINGS) == set(Scheme)
    spec = federation({"name": "a", "replicas": 4}, **settings).spec
    assert spec.scheme is scheme
    response = common_terms(spec)
    fields = [name for name in ("secure_aggregation", "encryption") if response.HasField(name)]
    assert (fields, Terms.of(response).transport.scheme) == JOINS[scheme]
    assert scheme.facts.readable_updates == (not fields)


@pytest.mark.parametrize(
    ("settings", "scheme", "noise", "stored"),
    [
        ({}, Scheme.CLEAR, Noise.NONE, "Clear"),
        ({"privacy": {"differentialPrivacy": {"epsilon": "1"}}}, Scheme.CLEAR, Noise.LEARNERS, "Clear"),
        (
            {"privacy": {"differentialPrivacy": {"epsilon": "1"}, "secureAggregation": {}}},
            Scheme.MASKS,
            Noise.LEARNERS,
            "Masks",
        ),
        (HIDDEN_LEARNERS, Scheme.CLEAR, Noise.CONTROLLER, "HiddenLearners"),
    ],
)
def test_noise_is_apart_from_the_scheme_except_in_stored_terms(settings, scheme, noise, stored):
    study = federation({"name": "a", "replicas": 4}, learner={"entrypoint": "a:B", "dataset": "rows"}, **settings)
    assert (study.spec.scheme, study.spec.noise) == (scheme, noise)
    terms = StudyTerms.of(study, "uid", study.spec.learner_groups[0])
    document = terms.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    assert (terms.scheme, document["scheme"]) == (scheme, stored)
    assert StudyTerms.model_validate(document) == terms
    assert StudyTerms.model_validate_json(terms.model_dump_json(by_alias=True, exclude_none=True)) == terms


def test_the_means_of_groups_are_not_masked():
    assert (
        federation({"name": "a", "aggregator": {"learners": 3}}, **SETTINGS[Scheme.MASKS]).spec.scheme is Scheme.CLEAR
    )


@pytest.mark.parametrize("scheme", Scheme)
def test_only_schemes_that_encrypt_are_accepted_as_encryption(scheme):
    response = pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, encryption=pb.Encryption(scheme=scheme))
    model = EncryptedModel(scheme, "key", LAYOUT)
    if scheme.facts.encrypted:
        assert encryption_in(model.metadata) == model
        assert f'"scheme":"{scheme}"' in model.metadata[METADATA_KEY]
        assert Terms.of(response).transport.stored(LAYOUT) == encrypted_layout(scheme, LAYOUT)
        return
    with pytest.raises(ValueError, match="damaged, or of a newer release"):
        encryption_in(model.metadata)
    with pytest.raises(FatalError, match=f"encryption '{scheme}' is unknown; known: Swarm, Ckks"):
        Terms.of(response)


@pytest.mark.parametrize("scheme", [Scheme.SWARM, Scheme.CKKS])
def test_terms_with_both_masks_and_encryption_are_refused(scheme):
    key = ModelKey.new()
    response = pb.JoinResponse(
        codec=model_pb2.CODEC_FLOAT32,
        secure_aggregation=pb.SecureAggregation(min_contributors=3),
        encryption=pb.Encryption(scheme=scheme, key_fingerprint=key.fingerprint),
    )
    for own, message in ((key, "invalid settings for encryption"), (None, "needs the model key")):
        with pytest.raises(FatalError, match=message):
            Safeguards(key=own).accept(Terms.of(response), logger("test"))
