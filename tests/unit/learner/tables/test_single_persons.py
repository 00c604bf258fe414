"""By default, neither a project's files nor a model show a single person by a rare value, a rare word or a text."""

import json
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pandas as pd
import pytest

from metisfl.federation.fixed_fields import check_resumed, fixed_values, with_stored_defaults
from metisfl.federation.terms import table_of
from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl.sites.study_terms import StudyTerms
from metisfl.spec import FederationFile
from metisfl.spec.checks import immutable_changes
from metisfl.spec.table import TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.statistics import statistics_of_rows
from metisfl.wire.layout import Layout
from metisfl_learner import Learner
from metisfl_learner.privacy import floors
from metisfl_learner.privacy.site_rules import resolve
from metisfl_learner.user_code.checks import LearnerError, describe
from metisfl_operator.names import CONFIG_FILE
from metisfl_operator.resources.configmap import accepted_federation
from metisfl_site.offers.conflicts import beyond_floors, learner_terms
from metisfl_site.offers.format.offer import Offer
from tests.unit.cli.learners.commands import new
from tests.unit.learner.tables.clinical_notes import declared, notes, without_counts
from tests.unit.learner.tables.sites import category
from tests.unit.learner.tables.visits import BUDGET, context_of, federation, study

WARD = {**category("ward", "general", "surgery", "Okafor", "rest"), "other": "rest"}
TABLE = {"columns": [WARD, category("ill", "no", "yes")], "target": "ill", "statistics": "Disabled", "scaling": "None"}
NOISE = {"privacy": {"differentialPrivacy": BUDGET}}
WEAK_NOISE = {"privacy": {"differentialPrivacy": {**BUDGET, "epsilon": "500"}}}
ANALYSED = {"columns": [WARD, {"name": "age"}]}
BUILT_IN = {"learner": {"dataset": "visits"}, "termination": {}}


def patients(wards, persons=None):
    rows = pd.DataFrame(
        {"ward": wards, "age": np.arange(len(wards)) % 7 * 9.5, "ill": np.resize(["no", "yes", "yes"], len(wards))}
    )
    return rows if persons is None else rows.assign(patient_id=persons)


def created(folder, *files, options=()):
    """Return the column ward of a new project, what the command says, and the text of the project's files."""
    for number, rows in enumerate(files):
        rows.to_csv(folder / f"{number}.csv", index=False)
    sites = [f"--data={folder}/{number}.csv" for number in range(len(files))]
    result = new(str(folder / "mine"), *sites, "--target", "ill", *options)
    assert result.exit_code == 0, result.output
    table = FederationFile.read(folder / "mine/federation.yaml").checked().spec.table
    ward = next((column for column in table.columns if column.name == "ward"), None)
    return ward, result.output, "".join(map(Path.read_text, (folder / "mine").iterdir()))


def test_new_names_the_values_that_are_rare_in_all_files_only_in_the_terminal(tmp_path):
    north = patients(["general"] * 40 + ["surgery"] * 6 + ["isolation"] * 5)
    south = patients(["General"] * 40 + ["SURGERY"] * 5 + ["isolation"] * 5)
    ward, told, written = created(tmp_path, north, south)
    assert (ward.values, ward.other) == (["general", "surgery", "(other)"], "(other)")
    assert "'isolation'" in told
    assert "isolation" not in written


def test_new_counts_persons(tmp_path):
    rows = patients(["general", "surgery"] * 100 + ["isolation"] * 20, [*range(200), *[200] * 20])
    assert created(tmp_path, rows, options=["--person", "patient_id"])[0].values == ["general", "surgery", "(other)"]


@pytest.mark.parametrize(
    ("files", "options", "values"),
    [
        ([["no"] * 40 + ["yes"], ["0"] * 40 + ["1"]], [], ["no", "yes"]),
        ([["AA"] * 40 + ["Aa"] * 2], [], ["AA", "Aa"]),
        ([["general"] * 40 + ["OP", "isolation"]], ["-p", "table.values.ward=OP->surgery"], ["general", "surgery"]),
    ],
    ids=["yes and no", "a code like a common one", "mapped"],
)
def test_new_keeps_the_rare_values_without_which_a_file_would_be_misread(tmp_path, files, options, values):
    ward, _, _ = created(tmp_path, *map(patients, files), options=options)
    assert [value for value in ward.values if value != "(other)"] == values


def test_new_leaves_out_an_input_that_only_has_rare_values(tmp_path):
    ward, told, written = created(tmp_path, patients([f"room {row // 4}" for row in range(40)]))
    assert ward is None
    assert "'ward' is left out, because it only has values of fewer than 11 rows" in told
    assert "room" not in written


def wards_read(rows, table=TABLE, **access):
    context = context_of(table, **access)
    counts = context.table(rows).frame.ward.value_counts()
    return counts[counts > 0].to_dict(), [warning.reason for warning in context.warnings.latest]


def test_a_site_pools_the_declared_values_of_too_few_persons():
    wards = ["general"] * 40 + ["surgery"] * 11 + ["Okafor"] * 12 + ["isolation", None]
    rows = patients(wards, [*range(51), *[51] * 12, 52, 53])
    as_declared = {"general": 40, "surgery": 11, "Okafor": 12, "rest": 1}
    by_person = TABLE | {"person": "patient_id"}
    assert wards_read(rows, by_person, pools_below=11) == ({"general": 40, "surgery": 11, "rest": 13}, [])
    assert wards_read(rows, TABLE | {"minCount": 1}, pools_below=13)[0] == {"general": 40, "rest": 24}
    assert wards_read(rows, by_person)[0] == as_declared
    assert wards_read(rows, by_person, pools_below=11, adds_noise=True)[0] == as_declared


def test_a_site_says_that_it_has_no_declared_value_but_not_whether_it_has_a_rare_one():
    with_name, without = (wards_read(patients(["allgemein"] * 40 + [last]), pools_below=11) for last in ("Okafor", "x"))
    assert with_name == without == ({"rest": 41}, ["ValuesMissing"])


def test_statistics_do_not_say_that_nobody_has_a_value_that_sites_may_have_pooled():
    table = TableSpec.model_validate({"columns": [WARD]})
    codes = np.array([0] * 40 + [3] * 12, np.int32)
    (ward,) = statistics_of_rows(Counted(table, {"ward": codes}, np.arange(52))).columns
    counts = [(category.values, category.count) for category in ward.categories]
    assert counts == [(["general"], 40), (["surgery", "Okafor", "rest"], 12)]


def refusals(table, policy=None, evaluator=False, **spec):
    """Return the fields of this module for which a site refuses, as `check --sites` and its steward foresee."""
    parsed = federation(table, **spec)
    offered = StudyTerms.of(parsed, "uid", parsed.spec.learner_groups[0]).model_copy(update={"evaluator": evaluator})
    site = SiteSettings(None if policy is None else PolicySpec.model_validate({"table": policy}), is_external=True)
    found = [reason.partition(":")[0] for reason in beyond_floors(site, offered, gradient_steps=False)]
    return [field for field in ("minTexts", "fineTuning", "otherValues") if f"table.{field}" in found]


@pytest.mark.parametrize("policy", [None, {"texts": True}], ids=["no policy", "policy"])
@pytest.mark.parametrize(
    ("table", "spec", "field", "permission"),
    [
        (declared(), {}, None, {}),
        (declared(minTexts=2), {}, "minTexts", {"minTexts": 2}),
        (declared(minTexts=1), {"evaluator": True}, None, {}),
        (without_counts(), NOISE, None, {}),
        (without_counts(), WEAK_NOISE, "minTexts", {"minTexts": 1}),
        (without_counts(encoding="Raw"), {}, "fineTuning", {"fineTuning": True}),
        (without_counts(encoding="Raw", frozenEncoder=True), {}, None, {}),
        (TABLE, {}, None, {}),
        (TABLE, NOISE, None, {}),
        (TABLE, WEAK_NOISE, "otherValues", {"otherValues": True}),
        (TABLE | {"target": "ward"}, {}, "otherValues", {"otherValues": True}),
        (TABLE, {"where": "ward == 'surgery'"}, "otherValues", {"otherValues": True}),
        (TABLE, {"derived": [{"name": "cut", "value": "ward == 'surgery'"}]}, "otherValues", {"otherValues": True}),
        (ANALYSED, {"analyses": [{"name": "a", "type": "Table"}], **BUILT_IN}, "otherValues", {"otherValues": True}),
        (ANALYSED, {"analyses": [{"name": "a", "type": "Table", "columns": ["age"]}], **BUILT_IN}, None, {}),
    ],
)
def test_what_an_external_site_refuses_until_its_steward_allows_it(policy, table, spec, field, permission):
    assert refusals(table, policy, **spec) == ([field] if field else [])
    assert refusals(table, {"texts": True, **permission}, **spec) == []


def test_a_site_without_fine_tuning_accepts_an_encoder_whose_head_learns_in_gradient_steps():
    parsed = federation(without_counts(encoding="Raw"))
    offered = StudyTerms.of(parsed, "uid", parsed.spec.learner_groups[0])
    assert "fineTuning" not in str(beyond_floors(SiteSettings(is_external=True), offered, gradient_steps=True))


def test_the_learners_of_a_study_refuse_nothing():
    for table in (declared(minTexts=1), without_counts(encoding="Raw"), TABLE | {"target": "ward"}):
        parsed = federation(table)
        terms = learner_terms(StudyTerms.of(parsed, "uid", parsed.spec.learner_groups[0]))
        for check in floors.checks(resolve(SiteSettings()), terms):
            check()


def test_a_frozen_encoder_is_a_promise_that_the_learner_checks():
    class Encoder(Learner):
        train_examples = test_examples = 30

    context = context_of(without_counts(encoding="Raw", frozenEncoder=True))
    assert context.table(notes()).frozen_encoder
    head = {"weight": np.zeros((2, 16), np.float32), "bias": np.zeros(2, np.float32)}
    Encoder.__abstractmethods__ = frozenset()
    describe(Encoder(context), Layout.of(head))
    with pytest.raises(LearnerError, match="more than a linear head"):
        describe(Encoder(context), Layout.of(head | {"block": np.zeros((16, 16), np.float32)}))


@pytest.mark.parametrize(
    ("table", "spec", "expected"),
    [(declared(), {}, 3), (without_counts(), NOISE, 1), (without_counts(encoding="Raw"), {}, 1)],
)
def test_learners_are_told_the_default_of_min_texts(table, spec, expected):
    assert json.loads(table_of(federation(table, **spec).spec))["text"]["minTexts"] == expected


def test_a_run_that_has_kept_all_words_goes_on_like_that():
    earlier, omitting = federation(declared(minTexts=1)), federation(declared())
    assert check_resumed(fixed_values(earlier), omitting, has_model=True) == []
    assert table_of(with_stored_defaults(omitting, fixed_values(earlier)).spec) == table_of(earlier.spec)

    # The API server has stored the earlier default, and the controller's ConfigMap omits it.
    document = omitting.model_dump_json(by_alias=True, exclude_unset=True)
    assert immutable_changes(accepted_federation({"data": {CONFIG_FILE: document}}), earlier) == []


def test_an_approval_of_a_study_that_keeps_all_words_stays_valid():
    offer = SimpleNamespace(terms=study(declared(minTexts=1)), _file_digests={}, statement=None)
    assert Offer.digest.func(offer) == "fd1ead6475a669b86e0129d03b911af1a6514f02b12d383ea0812eae89198b9e"
