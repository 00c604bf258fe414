"""What the reports of a learner's code and of a script become."""

from unittest.mock import Mock

from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner.learner import Progress
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.script.progress import Pass


def test_a_repeated_fraction_is_no_advance():
    progress, advances = Progress(), []
    for fraction in (0, 0.5, 0.5, None, None, 1.1, 1.2):
        progress.record(fraction)
        advances.append(progress.take_advance())
    assert advances == [False, True, False, True, True, True, True]
    assert progress.fraction == 1


def test_the_training_after_a_local_baseline_is_the_second_half():
    progress = Progress()
    progress.begin(1, parts=2)
    progress.record(0.5)
    assert progress.fraction == 0.75


def test_a_policy_or_noise_hides_fractions():
    assert Gate(SiteSettings(PolicySpec())).hides_fractions
    gate = Gate()
    for has_noise in (False, True):
        gate._terms = Mock(learners_add_noise=has_noise)
        assert gate.hides_fractions is has_noise


def test_a_scripts_steps_advance_even_beyond_the_expected_number():
    steps = Mock(return_value=10)
    second_epoch = Pass(request=1, epoch=1, epochs=4, count_steps=steps, expected_steps=10)
    messages = []
    for count in (15, 20, 21):
        steps.return_value = count
        messages.append(second_epoch.message())
    assert [message["fraction"] for message in messages] == [0.375, 0.5, 0.5]
    assert messages[1] != messages[2]
