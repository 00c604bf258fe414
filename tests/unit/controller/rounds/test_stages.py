"""The stages of a run with gradient steps: round 1 trains locally, rounds 2 and 3 are steps, and the rest fine-tune."""

import pytest

from metisfl.spec.training import GradientStepsSpec
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.values.stage import Stage

PLAN = {"gradient_steps": GradientStepsSpec.model_validate({"localRounds": 1, "count": 2}), "max_rounds": 6}
DECLINES = m.LearnerReady("a-0", declines_fine_tuning=True)


def test_each_stage_is_stored_once_before_its_first_round(script):
    f = script(1, **PLAN)
    said = f.started("a-0")
    takes_steps = []
    for version in range(1, 6):
        takes_steps.append(f.machine.stages.step_rate is not None)
        said += f.uploads("a-0") + f.committed(version)
    assert [line for line in said if line.startswith(("stage", "begin"))] == [
        *("begin 1", "stage GradientSteps", "begin 2", "begin 3"),
        *("stage FineTuning", "begin 4", "begin 5", "begin 6"),
    ]
    assert takes_steps == [False, True, True, False, False]


@pytest.mark.parametrize(
    ("stored", "version", "expected"),
    [
        (Stage.GRADIENT_STEPS, 3, Stage.GRADIENT_STEPS),
        (Stage.FINE_TUNING, 3, Stage.FINE_TUNING),
        # A run without checkpoints has lost versions.
        (Stage.FINE_TUNING, 2, Stage.GRADIENT_STEPS),
        (Stage.FINE_TUNING, 0, Stage.LOCAL_TRAINING),
        # Release 0.11.0
        (Stage.LOCAL_TRAINING, 1, Stage.LOCAL_TRAINING),
        (Stage.LOCAL_TRAINING, 3, Stage.GRADIENT_STEPS),
        (Stage.LOCAL_TRAINING, 4, Stage.FINE_TUNING),
        # Release 0.10.0
        (Stage.UNDECIDED, 1, Stage.UNDECIDED),
        (Stage.UNDECIDED, 2, Stage.GRADIENT_STEPS),
        (Stage.ONLY_LOCAL_TRAINING, 2, Stage.ONLY_LOCAL_TRAINING),
    ],
)
def test_a_restarted_controller_knows_the_stage_before_any_learner_returns(stored, version, expected, script):
    f = script(1, Resumed(version, stage=stored), **PLAN)
    assert f.machine.stages.current is expected
    assert f.after(1) == ([] if expected is stored else [f"stage {expected}"])


def test_a_site_that_declines_ends_a_restarted_run_that_has_not_begun_to_fine_tune(script):
    f = script(1, Resumed(3, stage=Stage.GRADIENT_STEPS), **PLAN)
    f.do(DECLINES)
    assert f.evaluates(3, a_0=0.5)[-1] == "Complete: FineTuningDeclined at 3"
    assert f.machine.stages.current is Stage.GRADIENT_STEPS


def test_a_site_that_has_come_to_allow_fine_tuning_takes_part_in_it(script):
    f = script(1, Resumed(2, stage=Stage.GRADIENT_STEPS), **PLAN)
    f.do(DECLINES)
    f.ready("a-0")
    f.uploads("a-0")
    assert f.committed(3) == ["stage FineTuning", "begin 4", "a-0 trains and evaluates 3"]
