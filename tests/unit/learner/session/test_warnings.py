"""Which warnings a learner keeps, and when it sends them."""

import pytest

from metisfl.api import WarningDocument
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.limits import MAX_WARNINGS_PER_LEARNER
from metisfl_learner.aggregator.warnings import forward_warnings
from metisfl_learner.tasks.warnings import WarningSender
from metisfl_learner.warnings.pending_warnings import PendingWarnings


def test_a_warning_is_sent_once_on_each_stream():
    pending, beat = PendingWarnings(), pb.LearnerMessage(heartbeat=pb.Heartbeat())
    pending.add("RowsDropped", "text")
    for _ in range(2):
        sender = WarningSender(pending, share_text=True)
        first, second = sender.attach(beat), sender.attach(beat)
        assert (first.WhichOneof("message"), len(first.warnings), len(second.warnings)) == ("heartbeat", 1, 0)


def test_free_text_is_refused_as_a_reason():
    with pytest.raises(ValueError, match="CamelCase"):
        PendingWarnings().add("patient 4711", "text")


def test_a_large_group_leaves_room_for_the_aggregators_own_warnings():
    pending = PendingWarnings()
    forward_warnings([WarningDocument(reason="TaskFailed", learner=f"a-{n}", message="") for n in range(99)], pending)
    for number in range(99):
        pending.add(f"Own{number}", "text")
    assert {"TaskFailed", "Own0", "TooManyWarnings"} <= pending.messages.keys()
    assert len(pending.latest) <= MAX_WARNINGS_PER_LEARNER


def sent_reasons(pending):
    return [each.reason for each in WarningSender(pending, share_text=True).attach(pb.LearnerMessage()).warnings]


def test_a_private_study_only_sends_warnings_that_are_declared_harmless():
    pending = PendingWarnings(private_study=True)
    for reason in ("RowsDropped", "SiteDifferencesIgnored", "OddRow", "GpuNotUsed"):
        assert [pending.add(reason, "text") for _ in range(2)] == [True, False]
    pending.add("OldDriver", "text", harmless=True)
    assert sent_reasons(pending) == ["GpuNotUsed", "OldDriver"]
    assert "OddRow" in pending.messages


def test_the_number_of_withheld_warnings_does_not_show():
    pending = PendingWarnings(private_study=True)
    for number in range(2 * MAX_WARNINGS_PER_LEARNER):
        pending.add(f"Row{number}", "text")
    pending.add("GpuNotUsed", "text")
    assert sent_reasons(pending) == ["GpuNotUsed"]


def test_the_aggregator_of_a_private_study_passes_on_what_its_group_reports():
    pending = PendingWarnings(private_study=True)
    forward_warnings([WarningDocument(reason="LearnerLost", learner="a-0", message="")], pending)
    assert sent_reasons(pending) == ["LearnerLost"]


def test_warnings_that_the_labels_or_the_length_of_one_example_can_cause_stay_at_a_private_site():
    pending = PendingWarnings(private_study=True)
    for reason in ("AccuracyLeftOut", "AmbiguousClassAxis"):
        pending.add(reason, "text")
    assert sent_reasons(pending) == []


@pytest.mark.parametrize(
    ("private_study", "sent"),
    [
        (True, ["GpuNotUsed", "OwnReason"]),
        (False, ["RowsDropped", "SiteDifferencesIgnored", "GpuNotUsed", "OwnReason"]),
    ],
)
def test_a_private_aggregator_withholds_what_its_group_reported_on_other_terms(private_study, sent):
    pending = PendingWarnings(private_study=private_study)
    reasons = ("RowsDropped", "SiteDifferencesIgnored", "GpuNotUsed", "OwnReason")
    forward_warnings([WarningDocument(reason=reason, learner="a-0", message="text") for reason in reasons], pending)
    assert sent_reasons(pending) == sent
