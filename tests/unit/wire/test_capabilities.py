"""The controller finds out what a learner's class lacks."""

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.capabilities import CONTROL_VARIATES, OF_CLASSES, PROXIMAL_TERM, Need, announced, refusal
from metisfl_learner import Capability

NEEDS = [Need(PROXIMAL_TERM, "training.proximalMu is 0.1", "set proximalMu to 0")]


def test_the_table_has_what_classes_can_name():
    assert {each.name for each in OF_CLASSES} == set(Capability)


def test_a_side_announces_everything_but_what_its_class_lacks():
    assert set(announced(list(Capability))) == set(pb.Capability.values()) - {pb.CAPABILITY_UNSPECIFIED}
    assert set(announced()).isdisjoint(each.number for each in OF_CLASSES)
    assert set(announced([Capability.CONTROL_VARIATES])) - set(announced()) == {CONTROL_VARIATES.number}


def test_who_has_everything_needed_is_not_refused():
    assert refusal(NEEDS, [PROXIMAL_TERM.number, 1000]) is None
    assert refusal([], []) is None


def test_a_class_without_a_capability_is_told_how_to_name_it():
    assert refusal(NEEDS, announced()) == (
        "training.proximalMu is 0.1, and this learner's class does not add FedProx's penalty to its gradients "
        "(capability ProximalTerm): set proximalMu to 0, or have the class do it and name Capability.PROXIMAL_TERM "
        "in its `supports`, as TorchLearner and NumpyLearner do"
    )
