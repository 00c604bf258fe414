"""Warnings and summaries call sites by their labels."""

import pytest
import yaml

from metisfl.api import TrainedOn, WarningDocument
from metisfl.display.rows import rows_facts, rows_status
from metisfl.display.site_names import SiteNames
from metisfl.display.warnings import warning_lines
from metisfl.spec import parse_federation
from tests.support.local_samples import YAML, learner, record

GROUPS = """
  - {name: site1, parameters: {siteLabel: 東京}}
  - {name: site2, replicas: 2, parameters: {siteLabel: "Αθήνα\\e"}}
"""
NAMES = SiteNames(parse_federation(yaml.safe_load(YAML + GROUPS)).spec)


def named(**fields):
    return NAMES.in_document(record(3).document.model_copy(update=fields))


def test_the_rows_and_the_missing_sites_have_their_labels():
    names = ("site1-0", "site2-1", "silo-a-0")
    learners = [learner(name).model_copy(update={"usable_rows": 500 - n}) for n, name in enumerate(names)]
    trained_on = TrainedOn(examples=9, learners=3, members=5, missing=["site1", "site2-0"])
    document = named(learners=learners, trained_on=trained_on)
    assert [text.partition(":")[0] for _, text in rows_facts(rows_status(document))] == ["東京", "Αθήνα?-1", "silo-a-0"]
    assert str(document.trained_on).endswith("none from 東京, Αθήνα?-0")
    assert tuple(each.id for each in document.learners) == names


def test_sites_with_the_same_warning_share_its_line():
    names = ("site1-0", "site1-0/ward-1", "silo-a-0")
    document = named(warnings=[WarningDocument(reason="RowsDropped", learner=name, message="some") for name in names])
    assert warning_lines(document.warnings) == ["RowsDropped (silo-a-0, 東京, 東京/ward-1): some"]
    assert tuple(each.learner for each in document.warnings) == names


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        ("values at silo-a-0, site1-0 and site2-1.", "values at silo-a-0, 東京 and Αθήνα?-1."),
        ("see logs/site1-0.log or site1-0.log", None),
        ("the pod study-site1-0, and the group site1", None),
    ],
)
def test_a_message_names_sites_but_keeps_what_a_user_has_to_type(message, shown):
    assert NAMES.in_warning(WarningDocument(reason="Any", message=message)).message == (shown or message)
