"""Fixed fields keep their values when a run is resumed, a controller starts again, or an archive is continued."""

import shutil
from contextlib import closing

import pytest

import metisfl
from metisfl.federation.fixed_fields import FixedFieldsError, check_resumed, fixed_values
from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import parse_federation
from metisfl.spec.checks import immutable_changes
from metisfl_controller.state.export import export
from metisfl_controller.state.records import StateError
from metisfl_controller.state.store import Store
from metisfl_driver.local.folder.marker import MARKER
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from tests.support.committed_versions import LAYOUT, model
from tests.support.in_process import federation as document

pytestmark = pytest.mark.extended

MASKS = {"privacy": {"secureAggregation": {"type": "Masks"}}}
MEDIAN = {"aggregation": {"rule": "Median"}}
CHANGES = [
    (MASKS, "privacy.secureAggregation was .*Masks.* and is now not set"),
    (MEDIAN, 'aggregation.rule was "Median" and is now "FedAvg"'),
    ({"transport": {"codec": "Int8"}}, "transport.codec was"),
    ({"protocol": {"type": "Asynchronous"}}, "protocol.type was"),
    ({"learner": {"entrypoint": "other:Class"}}, "learner.entrypoint was"),
    ({"learnerGroups": [{"name": "site", "aggregator": {"learners": 2}}]}, "learnerGroups.site.aggregator was"),
]


def federation(**spec):
    return parse_federation(document(3, 5, **spec))


def started(root, spec, *, recorded=True, has_model=True):
    """The folder and uid of an interrupted run. Without `recorded`, as earlier releases left it."""
    folder, first = RunFolder(root), federation(**spec)
    uid = prepare_run(folder, first, resume=False)
    with closing(Store(root, uid, "test", federation=first if recorded else None)) as store:
        if has_model:
            store.commit_initial(LAYOUT, model())
    return folder, uid


def changed_fields(folder, uid, spec):
    with closing(Store(folder.root, uid, "test", adopt=True, federation=federation(**spec))) as store:
        return store.changed_fields


@pytest.mark.parametrize("recorded", [True, False])
@pytest.mark.parametrize(("spec", "message"), CHANGES)
def test_resuming_with_other_fixed_fields_is_refused_and_changes_nothing(tmp_path, spec, message, recorded):
    folder, uid = started(tmp_path, spec, recorded=recorded)
    before = folder.federation.read_bytes()
    with pytest.raises(RunFolderError, match=message):
        prepare_run(folder, federation(), resume=True)
    assert folder.federation.read_bytes() == before
    assert prepare_run(folder, federation(**spec, termination={"maxRounds": 9}), resume=True) == uid


@pytest.mark.parametrize(("spec", "message"), CHANGES)
def test_a_controller_refuses_a_state_with_other_fixed_fields(tmp_path, spec, message):
    folder, uid = started(tmp_path, spec)
    with pytest.raises(StateError, match=message):
        changed_fields(folder, uid, {})
    assert changed_fields(folder, uid, spec) == []


def test_a_range_may_be_added_and_the_earlier_default_left_out_but_no_range_changed(tmp_path):
    def with_range(value):
        return {"privacy": {"secureAggregation": {"clippingRange": value}}}

    for name, before, after in [("added", MASKS, with_range("100")), ("earlier", with_range("8"), MASKS)]:
        folder, uid = started(tmp_path / name, before)
        assert prepare_run(folder, federation(**after), resume=True) == uid
        assert changed_fields(folder, uid, after) == []
        with pytest.raises(RunFolderError, match="clippingRange was"):
            prepare_run(folder, federation(**with_range("50")), resume=True)

    # An operator of release 0.10.0 has left the Federation's default out of the controller's copy.
    assert immutable_changes(federation(**MASKS), federation(**with_range("8"))) == []
    assert immutable_changes(federation(**MASKS), federation(**with_range("100")))


def test_python_refuses_to_resume_without_masks_also_if_the_stored_file_is_gone(tmp_path):
    folder, _ = started(tmp_path, MASKS)
    folder.federation.unlink()
    with pytest.raises(metisfl.RunError, match="secureAggregation was"):
        metisfl.run(document(3, 5), output=tmp_path, resume=True)


def test_before_version_0_fields_can_be_corrected_but_masks_stay(tmp_path):
    folder, uid = started(tmp_path, {**MASKS, "learner": {"entrypoint": "typo:Class"}}, has_model=False)
    with pytest.raises(RunFolderError, match="secureAggregation was"):
        prepare_run(folder, federation(), resume=True)
    prepare_run(folder, federation(**MASKS), resume=True)
    assert changed_fields(folder, uid, MASKS) == []


def test_a_group_may_gain_masks_but_not_lose_them(tmp_path):
    group = {"parent": {"federation": "root", "group": "north"}, "termination": {}}
    folder, uid = started(tmp_path, group)
    prepare_run(folder, federation(**group, **MASKS), resume=True)
    assert changed_fields(folder, uid, group | MASKS) == []
    with pytest.raises(RunFolderError, match="start the group as before"):
        prepare_run(folder, federation(**group), resume=True)


def test_the_signature_of_a_url_is_not_recorded_and_may_change(tmp_path):
    def signed(signature):
        return {"initialModel": {"from": "Url", "url": f"https://example.org/m?s={signature}", "sha256": "a" * 64}}

    folder, uid = started(tmp_path, signed("first-secret"))
    assert b"first-secret" not in folder.history.read_bytes()
    assert changed_fields(folder, uid, signed("second")) == []


def test_an_archive_or_claim_with_masks_is_not_continued_without_them(tmp_path):
    first, uid = started(tmp_path / "first", MASKS)
    archive, second = tmp_path / "first.tar", RunFolder(tmp_path / "second")
    with closing(Store(first.root, uid, "test")) as store:
        archive.write_bytes(b"".join(export(store, "test", uid, PartitionPlan.of(federation().spec)).content()))
    with pytest.raises(RunFolderError, match="it was trained with privacy"):
        prepare_run(second, federation(), resume=False, archive=archive)
    with pytest.raises(StateError, match="it was trained with privacy"):
        changed_fields(first, "another", {})
    assert changed_fields(second, prepare_run(second, federation(**MASKS), resume=False, archive=archive), MASKS) == []


def test_another_federation_may_continue_with_another_rule(tmp_path):
    folder, _ = started(tmp_path, MEDIAN)
    assert changed_fields(folder, "another", {}) == ['aggregation.rule was "Median" and is now "FedAvg"']


@pytest.mark.parametrize("deleted", [[], ["api-token"]])
def test_a_run_of_the_first_release_resumes_without_its_logs(tmp_path, deleted):
    folder, uid = started(tmp_path, {}, recorded=False)
    shutil.rmtree(folder.logs)
    for name in (MARKER, *deleted):
        (tmp_path / name).unlink()
    assert prepare_run(folder, federation(), resume=True) == uid


def test_fields_that_a_later_release_adds_to_columns_are_no_change():
    first = federation(table={"columns": [{"name": "age"}]})
    stored = fixed_values(first)
    del stored["table"]["columns"][0]["label"], stored["table"]["columns"][0]["unit"]
    assert check_resumed(stored, first, has_model=True) == []
    with pytest.raises(FixedFieldsError, match=r"table\.columns differ in"):
        check_resumed(stored, federation(table={"columns": [{"name": "age", "max": "120"}]}), has_model=True)


def test_a_run_that_is_resumed_with_other_analyses_keeps_no_earlier_results(tmp_path):
    def study(column):
        table = {"columns": [{"name": "age"}, {"name": "dose"}]}
        return {"learner": {}, "table": table, "analyses": [{"name": "it", "type": "Table", "columns": [column]}]}

    folder, uid = started(tmp_path, study("age"), has_model=False)
    files = (folder.results, folder.report, folder.summary)
    for file in files:
        file.write_text("{}")
    prepare_run(folder, federation(**study("age")), resume=True)
    assert all(file.exists() for file in files)
    prepare_run(folder, federation(**study("dose")), resume=True)
    assert not any(file.exists() for file in files)
    (change,) = changed_fields(folder, uid, study("dose"))
    assert change == "analyses have changed, so the results of all of them are computed again"


@pytest.mark.parametrize(("names", "told"), [(["age"], "'ticket'"), (["ticket", "age"], "their order")])
def test_changed_columns_are_named(tmp_path, names, told):
    folder, _ = started(tmp_path, {"table": {"columns": [{"name": "age"}, {"name": "ticket"}]}})
    changed = {"table": {"columns": [{"name": name} for name in names]}}
    assert changed_fields(folder, "another", changed) == [f"table.columns differ in {told}"]
