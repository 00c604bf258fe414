"""Every display says each caveat of a result in the same words."""

import json
from datetime import UTC, datetime
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from metisfl.api import BestVersion, Caveat, FederationState, ResultDocument, TrainedOn
from metisfl.display.caveats import (
    CaveatKind,
    derived_caveats,
    event_caveats,
    fault_caveats,
    mean_caveats,
    pooling_caveats,
    text_caveats,
    token_caveats,
)
from metisfl.metrics.tokens import UNKNOWN
from metisfl.sites.comparison import Comparison
from metisfl.spec import FederationSpec
from metisfl.spec.status import MAX_NAMED_MODELS, FederationStatus
from metisfl.spec.table import TableSpec
from metisfl.spec.termination import MetricSource
from metisfl.wire import limits
from metisfl_controller.conductor.handover import Handover
from metisfl_driver.cluster import formatting
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.comparison import compare
from metisfl_driver.local.results.outcome import result_lines
from metisfl_driver.local.results.record import upgraded
from metisfl_driver.local.results.report import render
from metisfl_driver.local.run import conclude
from metisfl_driver.runs.folder_status import FolderStatus
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.reconcile.status import status_of
from tests.support.cluster_answers import federation as resource
from tests.support.local_samples import learner, overfitted

REMARK = "best of the 3 versions that have metrics, and the last one may be better"


def result(version, *, untrained=False, remark=None):
    return {
        "best": BestVersion(version=version, metric="loss", source="Learners", value=0.25, remark=remark),
        "result": ResultDocument(version=version, sha256="ef" * 32, untrained=untrained),
    }


GROWN = {
    "learners": [learner("a-0").model_copy(update={"train_examples": 900, "usable_rows": 990})],
    "trained_on": TrainedOn(examples=400, learners=1, members=1),
}
CASES = {
    CaveatKind.UNTRAINED: (result(0, untrained=True), "the result is untrained"),
    CaveatKind.UNIMPROVED: (result(0), "the result is the initial model"),
    CaveatKind.FEWER_EXAMPLES: (result(2) | GROWN, "900 training examples, and no later version has beaten it"),
    CaveatKind.CHOICE: (result(2, remark=REMARK), REMARK),
    CaveatKind.NAMED_MODELS: (result(2) | {"named_models": ["left", "right"]}, "and not of the global one"),
    CaveatKind.PERSONAL_TENSORS: (result(4) | {"has_personal_tensors": True}, "those of their complete models"),
    CaveatKind.RARE_WORDS: (result(4), "which words a site has in at least 3 texts"),
    CaveatKind.POOLED_VALUES: (result(4), "an external site may count a declared value as other"),
    CaveatKind.ACCEPTED_FAULTS: (result(4), "went on despite TargetRepeated"),
    CaveatKind.MEAN_OF_SITES: (result(4), "own values, not pooled over all examples"),
    CaveatKind.MEAN_OF_EVALUATORS: (result(4), "evaluators have no masks"),
    CaveatKind.MISCOUNTED_EVENTS: (result(4), "scores are far too low"),
    CaveatKind.WEIGHTED_BY_EXAMPLES: (result(4), "not the mean over all held-out tokens"),
}
MEANS = {CaveatKind.MEAN_OF_SITES: MetricSource.LEARNERS, CaveatKind.MEAN_OF_EVALUATORS: MetricSource.EVALUATORS}
ABOUT_OTHER_SITES = {CaveatKind.FEWER_EXAMPLES, CaveatKind.MISCOUNTED_EVENTS, CaveatKind.WEIGHTED_BY_EXAMPLES, *MEANS}
ACCEPTED = {CaveatKind.ACCEPTED_FAULTS: ["TargetRepeated"]}
TABLES = {CaveatKind.RARE_WORDS: TableSpec.model_validate({"columns": [{"name": "note", "type": "Text"}], "text": {}})}
POOLING = FederationSpec.model_validate(
    {
        "table": {"columns": [{"name": "ward", "type": "Category", "values": ["a", "b"], "other": "b"}]},
        "learnerGroups": [{"name": "site", "external": True, "maxLearners": 3}],
    }
)


def run_with(fields):
    run = overfitted()
    document = run.document.model_copy(update={"caveats": None} | fields)
    return upgraded(run.model_copy(update={"document": document}))


@pytest.fixture
def displays(federation, owner, tmp_path):
    def displays(run):
        situation = Situation(
            owner=owner,
            federation=federation(),
            stage=Lifecycle.FINISHED,
            observed=Observed({}, document=run.document),
            awaited=2,
            previous=FederationStatus(),
            now=datetime(2024, 5, 1, 10, tzinfo=UTC),
        )
        status = status_of(situation).model_dump(mode="json", by_alias=True, exclude_none=True)
        in_folder = FolderStatus(run.document.state, "", 4, run.document).lines(
            "a", run.federation, "a", is_running=False
        )
        folder = RunFolder(tmp_path)
        for file in (folder.federation, folder.model, folder.best):
            file.write_text(run.federation_yaml)
        outcome = conclude(folder, run, {folder.model, folder.best}, None, {}, 1.0, lambda *_: None)
        return {
            "status.result": json.dumps(status["result"]),
            "status in a cluster": "\n".join(formatting.details(resource() | {"status": status})),
            "status in a folder": "\n".join(in_folder),
            "summary": "\n".join(result_lines(outcome, folder, "")),
            "summary as JSON": json.dumps(outcome.as_json()["result"]),
            "comparison": json.dumps(compare(["a"], [run]).results),
            "report": "\n".join(render(run).split('"caveats":')[1:]).partition("]")[0],
        }

    return displays


@pytest.mark.parametrize("is_stated", [True, False], ids=["stated", "stored without caveats"])
@pytest.mark.parametrize("kind", list(CaveatKind))
def test_every_display_says_a_caveat_once(displays, kind, is_stated):
    fields, words = CASES[kind]
    caveats = derived_caveats(run_with(fields).document) + text_caveats(TABLES.get(kind))
    caveats += fault_caveats(ACCEPTED.get(kind), ())
    if kind is CaveatKind.POOLED_VALUES:
        caveats += pooling_caveats(POOLING)
    if kind is CaveatKind.MISCOUNTED_EVENTS:
        caveats += event_caveats(Mock(miscounted_events=lambda: (60, 12)))
    if kind is CaveatKind.WEIGHTED_BY_EXAMPLES:
        caveats += token_caveats([SimpleNamespace(name="loss", tokens=UNKNOWN)], [])
    if kind in MEANS:
        caveats += mean_caveats({"auc", "recall"}, "this study has no masks", MEANS[kind])
    assert [caveat.kind for caveat in caveats] == [kind]
    # No release without caveats knows these.
    is_stated = is_stated or kind in {
        *TABLES,
        *ACCEPTED,
        *MEANS,
        CaveatKind.POOLED_VALUES,
        CaveatKind.MISCOUNTED_EVENTS,
        CaveatKind.WEIGHTED_BY_EXAMPLES,
    }

    shown = displays(run_with(fields | {"caveats": caveats if is_stated else None}))
    assert {name: text.count(words) for name, text in shown.items()} == dict.fromkeys(shown, 1)


def test_every_display_passes_on_a_caveat_of_a_later_release(displays):
    shown = displays(run_with(result(2) | {"caveats": [Caveat(kind="Later", text="something new")]}))
    assert [name for name, text in shown.items() if "something new" not in text] == []


@pytest.mark.parametrize("kind", [kind for kind in CaveatKind if kind not in ABOUT_OTHER_SITES])
def test_a_site_says_the_caveats_that_reveal_nothing_of_other_sites(kind):
    fields, words = CASES[kind]
    document = run_with(fields).document
    results = Mock(
        outcome=Mock(state=FederationState.COMPLETE, reason="MaxRoundsReached", message=""),
        result=Mock(version=document.result_version),
        best=document.best,
        has_personal_tensors=document.has_personal_tensors,
    )
    checkpoints = Mock(latest=Mock(version=4))
    checkpoints.named_models.return_value = dict.fromkeys(document.named_models or ())
    spec = SimpleNamespace(
        learner=Mock(withhold_model=True), best=None, table=TABLES.get(kind), accept=ACCEPTED.get(kind)
    )
    if kind is CaveatKind.POOLED_VALUES:
        spec = POOLING.model_copy(update={"learner": spec.learner})
    task = Handover(
        spec=lambda: spec,
        registry=Mock(),
        results=results,
        checkpoints=checkpoints,
        members=Mock(),
        warnings=[],
        allocate_mapped=Mock(),
        own_model=Mock(),
        initial_model_is_given=lambda: not document.result.untrained,
    ).stop("a-0")

    first, *_ = Comparison(version=task.result.version).with_remark(task.result.remark).lines()
    assert words in first
    assert "left" not in first


def test_a_site_says_all_caveats_of_a_result_that_has_many():
    fields = result(4, remark=f"{REMARK}; {REMARK}; {REMARK}")
    document = run_with(fields | {"named_models": ["left"], "has_personal_tensors": True}).document
    texts = [caveat.text for caveat in derived_caveats(document)]
    stored = Comparison(version=4).with_remark("; ".join(texts)).model_dump_json(by_alias=True)
    first, *_ = Comparison.model_validate_json(stored).lines()
    assert [text in first for text in texts] == [True] * 3


@pytest.mark.parametrize("stated", [[], None], ids=["stated", "stored without caveats"])
def test_an_interrupted_run_says_that_its_result_has_fewer_examples(displays, stated):
    fields, words = CASES[CaveatKind.FEWER_EXAMPLES]
    shown = displays(run_with(fields | {"state": FederationState.TRAINING, "caveats": stated}))
    # To the operator, this run still goes on.
    assert [name for name, text in shown.items() if words not in text] == ["status.result", "status in a cluster"]


def test_a_result_without_updates_is_not_said_to_have_sites(displays):
    nothing = TrainedOn(examples=0, learners=0, members=3)
    shown = displays(run_with(result(0, untrained=True) | {"trained_on": nothing}))
    for name in ("summary", "status in a cluster", "status in a folder"):
        assert "none of this run's examples" in shown[name]


def test_a_comparison_says_how_many_runs_of_a_group_have_a_caveat():
    runs = [run_with(result(0)), run_with(result(2))]
    runs[1] = runs[1].model_copy(update={"federation_yaml": runs[1].federation_yaml + "  training: {seed: 7}\n"})
    (note,) = compare(["a", "b"], runs).results["note"]
    assert note.startswith("in 1 of 2 runs, the result is the initial model")


def test_the_named_models_are_listed_beside_their_metrics(displays):
    shown = displays(run_with(CASES[CaveatKind.NAMED_MODELS][0]))
    for name in ("status in a cluster", "status in a folder", "comparison"):
        assert "left, right" in shown[name]


def test_the_status_has_room_for_all_named_models():
    assert MAX_NAMED_MODELS == limits.MAX_NAMED_MODELS
