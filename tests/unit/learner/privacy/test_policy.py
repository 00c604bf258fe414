"""A learner refuses terms that protect its updates less than those that it had before."""

import json
from unittest.mock import Mock

import pytest

from metisfl.encryption.keys import ModelKey
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.sites.policy import PolicySpec
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from metisfl_learner.privacy.safeguards import Safeguards
from tests.support.masking_sessions import identities
from tests.unit.learner.privacy.policy_terms import LOG, terms


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("accepted", "refused", "message"),
    [
        ([terms(3)], terms(), "masked before"),
        ([terms(), terms(3)], terms(federation_uid="new"), "masked before"),
        ([terms(3), terms(evaluator=True)], terms(), "masked before"),
        ([terms(3), terms(5)], terms(4), "was 5 before, and is now 4"),
    ],
)
def test_weaker_terms_are_refused(tmp_path, restarts, accepted, refused, message):
    running = Safeguards()

    def join(offered):
        (Safeguards(None, tmp_path) if restarts else running).accept(offered, LOG)

    for each in accepted:
        join(each)
    with pytest.raises(FatalError, match=message) as raised:
        join(refused)
    assert raised.value.code == ExitCode.REFUSED


def test_a_restart_without_the_identity_key_is_refused_until_the_record_is_deleted(tmp_path):
    Safeguards(identities(3)[0], tmp_path).accept(terms(3), LOG)
    with pytest.raises(FatalError, match=r"without --identity.*delete privacy\.json"):
        Safeguards(None, tmp_path).accept(terms(3), LOG)
    (tmp_path / "privacy.json").unlink()
    Safeguards(None, tmp_path).accept(terms(), LOG)


@pytest.mark.parametrize("scheme", ["Ckks", "Swarm"])
def test_masks_and_a_model_key_do_not_replace_each_other(tmp_path, scheme):
    key = ModelKey.new()
    encrypted = terms(encryption=pb.Encryption(scheme=scheme, key_fingerprint=key.fingerprint))
    Safeguards(None, tmp_path).accept(terms(3), LOG)
    with pytest.raises(FatalError, match="masked before, and now they could be read with the sites' model key"):
        Safeguards(None, tmp_path, key=key).accept(encrypted, LOG)
    (tmp_path / "privacy.json").unlink()
    Safeguards(None, tmp_path, key=key).accept(encrypted, LOG)
    for offered in (terms(), terms(3)):
        with pytest.raises(FatalError, match="encrypted before, and now it has no model key"):
            Safeguards(None, tmp_path).accept(offered, LOG)


@pytest.mark.parametrize("content", [b"", b"[]", b"\xff\x00", b'{"of_a_later_release": 1}'])
def test_an_unreadable_record_stops_the_learner(tmp_path, content):
    (tmp_path / "privacy.json").write_bytes(content)
    with pytest.raises(FatalError, match="cannot be read"):
        Safeguards(None, tmp_path)


def test_a_roster_cannot_lower_the_accepted_number_of_contributors():
    gate = Gate()
    gate.accept(terms(5), LOG)
    masks = gate.protection(terms(5), 1, LOG, Mock())
    masks.begin("t")
    with pytest.raises(SecureAggregationError, match=r"sums of 3 updates.*at least 5"):
        masks.respond(pb.Task(task_id="t", masking=pb.MaskingStep(roster=pb.Roster(min_contributors=3))))


def test_a_policy_limits_the_columns_and_the_smallest_count_of_a_table():
    rules = PolicyRules(PolicySpec.model_validate({"table": {"columns": ["Body mass", "age"], "minCount": 20}}))

    def check(column, count, statistics="BeforeTraining", **fields):
        table = {"columns": [{"name": column}], "minCount": count, "scaling": "None", "statistics": statistics}
        rules.check_terms(terms(table=json.dumps(table), **fields))

    check("body_mass", 20)
    check("age", 1, statistics="Disabled")
    with pytest.raises(PolicyError, match=r"spec\.table\.minCount: the federation has 19"):
        check("age", 19)
    for evaluator in (False, True):
        with pytest.raises(PolicyError, match=r"spec\.table\.columns: .* 'diagnosis'"):
            check("diagnosis", 20, evaluator=evaluator)
