"""`script.federate` names a trainer that it does not know."""

import pytest

from metisfl.variables import LearnerVariable
from metisfl_learner import script


def test_an_unknown_trainer_is_refused_with_the_alternative(tmp_path, monkeypatch):
    monkeypatch.setenv(LearnerVariable.EXCHANGE_DIR, str(tmp_path))
    with pytest.raises(TypeError, match=r"not a SupervisedTrainer; .*script\.rounds"):
        script.federate(type("SupervisedTrainer", (), {})())
