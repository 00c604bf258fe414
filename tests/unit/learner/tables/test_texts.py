"""Columns of free text become hashed words, and a site lets them be used only if its policy says so."""

import json

import numpy as np
import pandas as pd
import pytest

from metisfl.sites.policy import PolicySpec
from metisfl.spec import SpecError
from metisfl.spec.derived import read_table
from metisfl.tables.preparation import Preparation
from metisfl.tables.questions import BucketCounts
from metisfl.tables.rarities import bucket_weights, rarities_of
from metisfl.wire.sums import SumError, Summands
from metisfl_driver.local.inputs.mock import invented
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_reader.errors import TableError
from metisfl_reader.words import Hashing, words_of
from metisfl_site.offers.conflicts import conflicts
from metisfl_site.offers.settings import Dataset
from metisfl_site.offers.text.leaving import in_plain_words
from tests.unit.learner.tables.clinical_notes import NOTE, declared, notes, without_counts
from tests.unit.learner.tables.sites import category, text_file
from tests.unit.learner.tables.visits import BUDGET, Site, context_of, federation, study

ALLOWED = {"table": {"texts": True}}


def inputs(table, source):
    return context_of(table).table(source, held_out=0).train.x


def contribution(table, frame):
    with pytest.raises(StatisticsNeeded) as needed:
        context_of(table).table(frame, held_out=0)
    return needed.value.contribution


def what_leaves(table, frame):
    """Return the site's counts, and all that its training sees of the texts."""
    counts = contribution(table, frame).answer(BucketCounts().to_json()).counts
    rows = context_of(table, alone=True).table(frame, held_out=0).train.x
    return counts.tolist(), [(row.buckets.tolist(), row.weights.tolist()) for row in rows]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("Große  SCHMERZEN, ＣＴ", ["grosse", "schmerzen", ",", "ct"]),
        ("头痛三天CT", ["头", "痛", "三", "天", "ct"]),
        ("ปวดหัว", ["ปวด", "วดห", "ดหั", "หัว"]),
        ("सिर में दर्द", ["सिर", "में", "दर्द"]),
    ],
)
def test_texts_are_divided_into_words_in_any_script(text, words):
    assert words_of(text) == words


def test_the_buckets_of_a_text_never_change():
    """Every stored model depends on them."""
    # Its neighbours, with which it is hashed, must not matter.
    _, _, (buckets, weights), _ = Hashing(1000).weighted(["pain", "", "No pain", "no"], np.ones(3000))
    assert buckets.tolist() == [700, 802, 1265, 2222, 2443, 2700, 2990]
    expected = np.array([1, 1, 0.7, 0.5, 0.5, 0.5, 0.5])
    np.testing.assert_allclose(weights, expected / np.linalg.norm(expected), rtol=1e-6)


def test_several_columns_are_joined_and_stand_beside_the_numbers():
    table = without_counts({"name": "plan", "type": "Text"}, {"name": "age"}, encoding="Raw")
    frame = pd.DataFrame({"plan": ["rest", "NA", None], "note": ["cough", None, 7], "age": [1, 2, 3], "ill": "no"})
    rows = inputs(table, frame)
    assert [(row.text, *row.features) for row in rows] == [("cough\nrest", 1), ("NA", 2), ("7", 3)]


@pytest.mark.parametrize("last", ["the cough has become worse", "Total", "first, a cough,\nthen, a fever,"])
def test_no_text_is_taken_for_a_note_a_total_or_several_rows(tmp_path, last):
    table = {"columns": [NOTE, {**category("ward", "a"), "optional": True}], "statistics": "Disabled"}
    context = context_of(table | {"text": {"encoding": "Raw"}})
    rows = context.table(text_file(tmp_path, f'note,ward,by\nfever,a,me\n"{last}",,\n'), held_out=0).train.x
    assert [row.text for row in rows] == ["fever", last]
    assert not context.warnings.latest


@pytest.mark.parametrize(
    ("person", "template", "copies", "is_hidden"),
    [
        (None, "cough says {name} {number}", 2, True),
        (None, "cough says {name} {number}", 3, False),
        (None, "cough says {name}", 5, True),
        ("id", "cough says {name} {number}", 5, True),
    ],
    ids=["two texts", "three texts", "copies of one text", "one person"],
)
def test_by_default_a_rare_name_changes_neither_counts_nor_training(person, template, copies, is_hidden):
    frames = [
        notes(*(template.format(name=name, number=number) for number in range(copies))) for name in ("Okafor", "Lindt")
    ]
    first, second = (what_leaves(declared(person=person), frame) for frame in frames)
    assert (first == second) is is_hidden
    first, second = (what_leaves(declared(person=person, minTexts=1), frame) for frame in frames)
    assert first != second


def test_a_site_counts_persons_where_it_knows_them_and_nothing_of_a_few_texts():
    question = BucketCounts().to_json()
    for table, frame, expected in [
        (declared(), notes(), 30),
        (declared(person="id"), notes(), 15),
        (declared(person="id"), notes()[:20], 0),
        (declared(), notes()[:10], 0),
    ]:
        answer = contribution(table, frame).answer(question)
        assert (answer.wide[0], answer.counts.max()) == (expected, expected)  # Every text has the word cough.


def test_a_site_gives_no_counts_that_the_declaration_does_not_announce():
    with pytest.raises(SumError, match="encoding TfIdf has counts"):
        contribution(declared(encoding="Tf"), notes()).answer(BucketCounts().to_json())


def test_the_stored_weights_do_not_tell_small_counts_apart():
    counts = np.array([0, 1, 2, 11, 100, 1024])
    weights = bucket_weights(rarities_of(Summands((1024,), counts), min_count=11), len(counts))
    np.testing.assert_allclose(weights, 1 + np.log([64, 64, 64, 64, 8, 1]))


def test_the_controller_hears_no_word_of_a_file_that_cannot_be_read(tmp_path):
    file = text_file(tmp_path, "note,ill\nfever,no\nyes,Okafor has a cough\n")
    with pytest.raises(TableError, match="Okafor") as raised:
        inputs(without_counts(), file)
    assert "Okafor" not in raised.value.shared


def test_a_model_is_validated_only_with_its_own_buckets():
    first, second = (read_table(json.dumps(without_counts(buckets=buckets))) for buckets in (64, 128))
    stored = Preparation.of(first, None).to_json()
    assert Preparation.for_model(first, stored).buckets == 192
    with pytest.raises(ValueError, match="another encoding, buckets"):
        Preparation.for_model(second, stored)


@pytest.mark.parametrize(
    ("table", "spec", "message"),
    [
        (declared() | {"text": None}, {}, "it must be set"),
        (declared() | {"columns": [category("ill", "no", "yes")]}, {}, "requires a column of type Text"),
        (declared() | {"target": "note"}, {}, "can only be an input"),
        (declared(statistics="Disabled"), {}, "set it to Tf"),
        (without_counts(encoding="Raw", minTexts=3), {}, "the model reads every word"),
        (declared(frozenEncoder=True), {}, "frozenEncoder requires encoding Raw"),
        (declared(), {"where": "note == 'cough'"}, "note"),
        (declared(), {"analyses": [{"name": "a", "type": "Table"}]}, "cannot be combined with spec.analyses"),
        (without_counts(minTexts=3), {"privacy": {"differentialPrivacy": BUDGET}}, "minTexts cannot be combined"),
    ],
)
def test_a_spec_that_cannot_work_is_refused(table, spec, message):
    with pytest.raises(SpecError, match=message):
        federation(table, **spec)


def test_a_study_without_texts_has_none_of_their_fields():
    plain = {"columns": [{"name": "age"}], "scaling": "None", "statistics": "Disabled"}
    assert "text" not in json.loads(study(plain).declaration)
    stored = Preparation.of(read_table(study(plain).declaration), None).to_json()
    assert "text" not in stored
    assert "rarities" not in stored


@pytest.mark.parametrize("evaluator", [False, True])
@pytest.mark.parametrize("policy", [{}, {"expressions": True}, {"table": {"columns": ["note", "ill"]}}])
def test_an_earlier_policy_allows_no_text(tmp_path, policy, evaluator):
    with pytest.raises(PolicyError, match=r"table\.texts"):
        Site(tmp_path).join(without_counts(), policy, notes(), evaluator=evaluator)
    Site(tmp_path).join(without_counts(), ALLOWED, notes(), evaluator=evaluator)


def test_a_policy_can_require_that_rare_words_are_dropped(tmp_path):
    policy = {"table": {"texts": True, "minTexts": 3}}
    Site(tmp_path).join(without_counts(minTexts=3), policy, notes())
    for table in (without_counts(minTexts=2), without_counts(encoding="Raw")):
        with pytest.raises(PolicyError, match=r"table\.minTexts"):
            Site(tmp_path).join(table, policy, notes())


def test_a_steward_sees_each_conflict_once():
    def found(**table):
        policy = PolicySpec.model_validate({"table": table, "minExamples": 1})
        return [conflict.partition(":")[0] for conflict in conflicts(policy, study(declared()), {})]

    assert found(texts=True) == []
    assert found() == ["table.texts"]
    assert found(texts=True, minTexts=4) == ["table.minTexts"]


@pytest.mark.parametrize(
    ("table", "words"),
    [
        (declared(minTexts=1), "whether a rare word, such as a name, was in a training text; masks do not prevent"),
        (declared(), "at least 3 texts, which can all be about one person"),
        (declared(minTexts=3, person="id"), "in the texts of at least 3 persons"),
    ],
)
def test_a_steward_reads_what_the_model_and_the_counts_show(table, words):
    page = " ".join(in_plain_words(study(table), Dataset.model_validate({"policy": ALLOWED})))
    assert words in page
    assert "How many texts use each word" in page


def test_mock_rows_have_texts():
    frame = pd.DataFrame(invented(federation(declared()).spec, 0))
    assert all(len(row.buckets) for row in inputs(without_counts(), frame))
