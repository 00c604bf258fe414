"""The terms of a Join as one value."""

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl_learner.terms import Terms

USUAL = {"codec": model_pb2.CODEC_FLOAT32, "topk_fraction": 0.5}
CONNECTION = {
    "all_trainable": True,
    "plain_mean": True,
    "wrapped_name": "module.weight",
    "frozen_scales": True,
    "widens_16_bits": True,
    "has_contributed": True,
    "needs_storage": True,
    "has_sites": True,
    "sends_model": True,
    "accept": ["UnitsDiffer"],
    "software_version": "1.0",
    "trained_on": {"data": True},
    "possibly_shared": ["data"],
    "group_settings": "{}",
    "lease": pb.Lease(id="other"),
    "capabilities": [pb.CAPABILITY_IDENTITY_KEYS],
}
OTHER = {
    "learner_id": "other",
    "parameters": {"data": "other"},
    "partition": pb.Partition(index=1, count=2),
    "source_partitions": {"data": pb.Partition(index=0, count=1)},
    "federation": "other",
    "federation_uid": "other",
    "earlier_uids": ["other"],
    "codec": model_pb2.CODEC_INT8,
    "topk_fraction": 0.25,
    "compression": model_pb2.COMPRESSION_ZSTD,
    "compression_level": 9,
    "updates": True,
    "control": True,
    "evaluator": True,
    "seed": 0,
    "analyses": "[]",
    "table": "{}",
    "statistics": "{}",
    "preparation": "{}",
    "stable_split": True,
    "encryption": pb.Encryption(scheme="Swarm"),
    "secure_aggregation": pb.SecureAggregation(),
    "differential_privacy": pb.DifferentialPrivacy(epsilon=3, delta=1e-5, clip_norm=1),
}


def terms(**fields):
    return Terms.of(pb.JoinResponse(**USUAL | fields))


@pytest.mark.parametrize("name", sorted(set(pb.JoinResponse.DESCRIPTOR.fields_by_name) - set(CONNECTION)))
def test_every_field_of_the_response_is_part_of_the_terms(name):
    """A new field fails here until it is in Terms, and has a value in OTHER."""
    given = {"topk_fraction": {"codec": model_pb2.CODEC_TOPK}, "stable_split": {"table": "{}"}}.get(name, {})
    assert terms(**given, **{name: OTHER[name]}) != terms(**given)


def test_a_new_lease_and_an_upgraded_controller_leave_the_terms_equal():
    assert terms(**OTHER, **CONNECTION) == terms(**OTHER)
