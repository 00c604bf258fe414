"""A federation of evaluators alone, on fake time."""

import pytest

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.policies.parameters import Validating

DEADLINE, GRACE = 100.0, 15.0


@pytest.fixture
def validation(script):
    """Groups a and b, of which a-0 has the model."""

    def started(sizes=(1, 1), enough=None, **changes):
        plan = Validating(dict(zip("ab", sizes, strict=True)), {"a": 1, "b": 1}, enough, DEADLINE, GRACE)
        f = script(learners=enough or 2, validating=plan, initial_model_is_given=True, **changes)
        if "resumed" not in changes:
            assert f.evaluator_ready("a-0") == ["a-0 waits", "adopt the given model as a-0 has it"]
            assert f.committed(0) == ["a-0 evaluates 0"]
        return f

    return started


def test_it_waits_for_a_site_that_comes_late_and_keeps_the_report_of_one_that_left(validation):
    f = validation()
    assert f.evaluator_reports(0, a_0=0.25) == ["evaluators say 0 accuracy=0.25/10"]
    assert f.evaluator_lost("a-0") + f.after(10_000) == []
    assert f.machine.validation.awaited(f.machine.plan.validating) == "the evaluators of b"
    assert f.evaluator_ready("b-0") == ["b-0 evaluates 0"]
    assert f.evaluator_reports(0, b_0=0.75) == ["evaluators say 0 accuracy=0.5/20", "Complete: ModelEvaluated at 0"]
    assert f.end.message == "2 evaluators evaluated the model on 20 examples"


@pytest.mark.parametrize(
    "trouble",
    [lambda f: f.fails("b-0"), lambda f: f.after(DEADLINE), lambda f: f.evaluator_reports(0, examples=0, b_0=0.0)],
    ids=["fails", "hangs", "has no examples"],
)
def test_an_evaluator_without_a_result_fails_the_federation_by_name(validation, trouble):
    f = validation()
    f.evaluator_ready("b-0")
    f.evaluator_reports(0, a_0=0.25)
    assert trouble(f)[-1] == "Failed: EvaluatorsFailed at 0"
    assert f.end.message.startswith("b-0 failed")


def test_an_evaluator_that_returns_evaluates_again(validation):
    f = validation()
    f.evaluator_ready("b-0")
    f.evaluator_lost("a-0")
    f.evaluator_reports(0, b_0=0.25)
    assert f.evaluator_ready("a-0") == ["a-0 evaluates 0"]
    assert f.evaluator_reports(0, a_0=0.25)[-1] == "Complete: ModelEvaluated at 0"


def test_min_learners_allows_a_result_without_a_site_and_names_it(validation):
    f = validation(enough=1)
    f.evaluator_reports(0, a_0=0.25)
    assert f.after(GRACE - 1) == []
    assert f.after(1) == ["Complete: ModelEvaluated at 0"]
    assert f.end.message == "1 evaluator evaluated the model on 10 examples; evaluators of b are missing"


def test_further_sites_of_an_external_group_get_time_to_connect(validation):
    f = validation(sizes=(1, 2))
    f.evaluator_ready("b-0")
    f.evaluator_reports(0, a_0=0.5, b_0=0.5)
    assert f.after(1) + f.evaluator_ready("b-1") + f.after(GRACE) == ["b-1 evaluates 0"]
    assert f.evaluator_reports(0, b_1=0.5) == ["evaluators say 0 accuracy=0.5/30", "Complete: ModelEvaluated at 0"]


def test_stopping_gives_the_result_so_far(validation):
    assert validation().do(m.Stopped()) == ["Failed: Stopped at 0"]
    f = validation()
    f.evaluator_reports(0, a_0=0.25)
    assert f.do(m.Stopped()) == ["Complete: Stopped at 0"]
    assert f.end.message.endswith("evaluators of b are missing")


def test_the_wait_for_evaluators_can_be_limited(validation):
    f = validation(too_few_learners=600)
    f.evaluator_reports(0, a_0=0.25)
    assert f.after(600) == ["Failed: TooFewLearners at 0"]


def test_all_evaluate_again_after_a_restart(validation):
    f = validation(resumed=Resumed(version=0))
    assert f.after(1000) + f.evaluator_ready("a-0", "b-0") == ["a-0 evaluates 0", "b-0 evaluates 0"]
    assert f.evaluator_reports(0, a_0=0.5, b_0=0.5)[-1] == "Complete: ModelEvaluated at 0"


def test_stopping_before_any_evaluator_has_come_fails_the_federation(script):
    f = script(learners=1, validating=Validating({"a": 1}, {"a": 1}, None, DEADLINE), initial_model_is_given=True)
    assert f.do(m.Stopped()) == ["Failed: Stopped at None"]


def test_an_edit_that_adds_a_learner_turns_it_into_a_training(validation):
    f = validation()
    f.changes(validating=None, min_learners=1, expected_learners=1)
    f.ready("c-0")
    assert f.machine.round.number == 1


def test_an_edit_that_leaves_only_evaluators_ends_a_training_with_their_metrics(script):
    f = script(learners=1, resumed=Resumed(version=1), initial_model_is_given=True)
    assert f.evaluator_ready("a-0") == ["a-0 evaluates 1"]
    f.changes(validating=Validating({"a": 1}, {"a": 1}, None, DEADLINE))
    assert f.evaluator_reports(1, a_0=0.5)[-1] == "Complete: ModelEvaluated at 1"
