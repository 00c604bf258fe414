"""The condition Warnings, and how the command line shows it."""

from metisfl.api import FederationDocument, WarningDocument
from metisfl.spec.status import ConditionType, FederationStatus
from metisfl_driver.cluster.diagnosis import ClusterFindings, diagnosis
from metisfl_driver.cluster.formatting import details, table
from metisfl_operator.reconcile.conditions import find
from metisfl_operator.reconcile.events import Notice, notices
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.reconcile.status import status_of
from metisfl_operator.resources.metadata import Owner
from tests.support.operator_situations import NOW, federation
from tests.unit.operator.conftest import DOCUMENT

FAILED = [WarningDocument(reason="TaskFailed", learner=f"a-{n}", message="nan", rounds=2, last_round=5) for n in (1, 0)]
LINE = "TaskFailed (a-0, a-1, 2 rounds): nan"


def status(warnings, previous=None):
    """With `warnings` None, the controller does not respond."""
    document = None
    if warnings is not None:
        document = FederationDocument(
            name="demo", uid="u", incarnation=1, state="Training", max_rounds=9, warnings=warnings
        )
    observed, previous = Observed({}, document=document), previous or FederationStatus()
    return status_of(
        Situation(Owner("demo", "lab", "u"), federation({}), Lifecycle.RUNNING, observed, 2, previous, NOW, [], {})
    )


def message(found):
    condition = find(found.conditions, ConditionType.WARNINGS)
    return condition and condition.message


def test_the_condition_follows_the_list_and_is_kept_while_the_controller_does_not_respond():
    assert message(status(FAILED)) == message(status(None, status(FAILED))) == LINE
    assert message(status([], status(FAILED))) is None


def test_the_first_warning_creates_an_event_of_type_warning():
    assert notices(status([]).conditions, status(FAILED).conditions) == [Notice("Warning", "WarningsReported", LINE)]


def test_the_condition_counts_warnings_beyond_twenty_lines():
    lines = message(status([WarningDocument(reason=f"R{n}", message="text") for n in range(23)])).splitlines()
    assert lines[19:] == ["R19: text", "and 3 more: metisfl ui demo"]


def test_status_and_describe_show_each_warning_once():
    found = {**DOCUMENT, "metadata": {"name": "demo", "namespace": "lab"}}
    found["status"] = status(FAILED).model_dump(mode="json", by_alias=True, exclude_none=True)
    for lines in (details(found), diagnosis(ClusterFindings(found), NOW)):
        assert [line for line in lines if LINE in line] == [f"warning: {LINE}"]
    assert table([found], NOW, namespaces=False)[-1] == "demo has warnings: metisfl status demo -n lab"
