"""How questions and answers of analyses travel, and which specs may have analyses."""

from fractions import Fraction

import numpy as np
import pytest

from metisfl.extensions.analysis import AnalysisError, Question
from metisfl.spec import SpecError, parse_federation
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.checks import immutable_changes
from metisfl.spec.table import TableSpec
from metisfl.wire.sums import SumError, Summands, signed_words
from metisfl_analyses.sums import CensusOf, Sizes, Step, read_asked
from metisfl_simulation.support import refusals

SIZES = Sizes(5, 4)


def total_of(answers, shape):
    """Modulo 2³², as with masks."""
    words = sum(signed_words(answer.words().tobytes(), shape) for answer in answers)
    return Summands.of(words.astype(np.int32).astype(np.int64), shape, len(answers))


@pytest.mark.parametrize("seed", range(5))
def test_totals_are_the_exact_sums_rounded_once(seed):
    random = np.random.default_rng(seed)

    def contribution():
        floats = random.normal(size=(2, 3)) * 10.0 ** random.integers(-30, 55, (2, 3))
        return {"z": floats, "n": random.integers(2**27, size=4), "a": 1.5, "flag": True, "none": np.zeros((0, 2))}

    sites = [contribution() for _ in range(6)]
    step = read_asked(Step.of("x", 1, Question(), contribution()).to_json())
    totals = step.totals(total_of([step.answer(site, SIZES) for site in sites], step.shape))
    exact = [float(sum(Fraction(site["z"].flat[index]) for site in sites)) for index in range(6)]
    assert totals["z"].tolist() == np.reshape(exact, (2, 3)).tolist()
    assert totals["n"].tolist() == sum(site["n"] for site in sites).tolist()
    assert (totals["a"], totals["flag"], totals["none"].shape) == (9.0, 6, (0, 2))


@pytest.mark.parametrize("dtype", ["?", "i1", "u2", ">i4", "i8", "u8", "f2", "f4", ">f8"])
def test_a_question_keeps_its_values_and_types(dtype):
    sent = Question(grid=np.arange(6).reshape(2, 3).T.astype(dtype), one=np.nan, none=[])
    found = read_asked(Step.of("x", 1, sent, {}).to_json()).question
    for name, values in sent.items():
        np.testing.assert_array_equal(found[name], values.astype(values.dtype.newbyteorder("=")), strict=True)


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        ({"n": [1, 2]}, "other names"),
        ({"n": [1], "x": 1.0}, "'n' has another shape or type"),
        ({"n": [1.5, 2], "x": 1.0}, "'n' has another shape or type"),
        ({"n": [-1, 2], "x": 1.0}, "send them as floats"),
        ({"n": np.array([2**63, 0], np.uint64), "x": 1.0}, "send them as floats"),
        ({"n": [1, 2], "x": np.nan}, "not finite"),
        ({"n": [1, 2], "x": 1e61}, "not finite"),
        ({"n": [1, 2], "x": "text"}, "arrays of numbers"),
    ],
)
def test_an_answer_that_does_not_fit_is_refused(answer, problem):
    with pytest.raises(AnalysisError, match=problem):
        Step.of("x", 1, Question(), {"n": [0, 0], "x": 0.0}).answer(answer, SIZES)


def test_counts_that_wrap_around_are_noticed():
    step = Step.of("x", 1, Question(), {"n": 0})
    with pytest.raises(SumError, match="a total of counts"):
        step.totals(total_of([step.answer({"n": 2**30 - 1}, SIZES)] * 5, step.shape))


@pytest.mark.parametrize(
    ("step", "question", "answer", "problem"),
    [(10_001, 0, 0, "no result after 10000"), (1, 400_000, 0, "the question of"), (1, 0, 53_000, "the answer of")],
)
def test_limits_are_named(step, question, answer, problem):
    with pytest.raises(AnalysisError, match=problem):
        Step.of("x", step, Question(q=np.zeros(question)), {"a": np.zeros(answer)})


def test_a_group_counts_as_one_site_that_has_one_value_only_if_all_its_learners_have_it():
    entry = AnalysisSpec(name="x", type="Table")
    census = CensusOf([entry], TableSpec(columns=[{"name": "arm", "type": "Category", "values": ["a", "b"]}]))

    def site(*values):
        return census.answer({"arm": np.array(values, float)}, [True], masked=True)

    def group(*members):
        return census.as_one_site(total_of(members, census.shape))

    assert group(site(1), site(1, 1), site(np.nan)).words().tolist() == site(1, 1, 1, 1).words().tolist()
    assert group(site(0), site(1)).words().tolist() == site(0, 1).words().tolist()
    assert census.contributors(total_of([site(0), site(1), site(0, 1), site(np.nan)], census.shape), entry, 3) == 3


def federation(**spec):
    usual = {
        "table": {"columns": [{"name": "age"}, {"name": "ill"}]},
        "analyses": [{"name": "baseline", "type": "Table"}],
        "learnerGroups": [{"name": "site", "replicas": 3}],
    }
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "study"}}
    return parse_federation(document | {"spec": usual | spec})


def test_analyses_need_no_entrypoint_are_fixed_and_are_not_simulated():
    plain = federation()
    assert plain.spec.learner.entrypoint == "metisfl_learner.adapters.statistics:StatisticsLearner"
    assert parse_federation(plain.model_dump(mode="json", by_alias=True, exclude_none=True)) == plain
    assert "analyses is fixed" in immutable_changes(plain, federation(analyses=[{"name": "b", "type": "Table"}]))[0]
    assert refusals(plain.spec)[0] == "spec.analyses cannot be simulated: clients answer no queries; use `metisfl run`"


@pytest.mark.parametrize(
    ("spec", "problem"),
    [
        ({"learner": {"entrypoint": "my:Learner"}}, "either runs analyses or trains"),
        ({"privacy": {"differentialPrivacy": {"epsilon": "1"}}}, "their sums are exact"),
        ({"privacy": {"secureAggregation": {"type": "Ckks"}}}, "the controller must read the totals"),
        ({"topology": {"type": "Swarm"}}, "the controller must read the totals"),
        ({"analyses": [{"name": "a", "type": "Table"}] * 2}, "two analyses are named 'a'"),
        ({"analyses": [{"name": "a", "type": "Table", "by": "arm"}]}, "analysis 'a': 'arm' is not the name"),
    ],
)
def test_what_analyses_cannot_do_is_refused(spec, problem):
    with pytest.raises(SpecError, match=problem):
        federation(**spec)
