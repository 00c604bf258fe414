"""A learner whose member has the name of one of its base class, but another form, is refused at the start."""

import functools

import numpy as np
import pytest
from sklearn.linear_model import SGDClassifier

from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.user_code.loading import EntrypointError, construct
from tests.support.torch_samples import INPUTS, LABELS, network

pytestmark = pytest.mark.extended


class Linear(NumpyLearner):
    def __init__(self, context):
        rows = INPUTS.numpy(), LABELS.numpy()
        super().__init__(context, {"w": np.zeros(4)}, rows, rows)

    def gradient(self, weights, x, y):
        return {"w": x.T @ (x @ weights["w"] - y) / len(y)}

    def measure(self, weights, x, y):
        return {"loss": np.mean((x @ weights["w"] - y) ** 2)}


class Network(TorchLearner):
    def __init__(self, context):
        super().__init__(context, network(), (INPUTS, LABELS), (INPUTS, LABELS))


class Estimator(SklearnLearner):
    def __init__(self, context):
        rows = INPUTS.numpy(), LABELS.numpy()
        super().__init__(context, SGDClassifier(random_state=0), rows, rows, classes=range(3))


@pytest.mark.parametrize("base", [Linear, Network, Estimator])
@pytest.mark.parametrize(
    ("name", "value", "form"),
    [
        ("input_names", ["age", "weight"], "a dictionary of lists"),
        ("input_names", {"age": 3}, "a dictionary of lists"),
        ("ties", {"age": 3}, "a dictionary from names"),
        ("train_labels", [0, 1], r"a method with the arguments \(\)"),
        ("load_frozen_weights", lambda self: None, r"a method with the arguments \(weights\)"),
    ],
)
def test_a_member_with_another_form_is_refused_by_name(make_context, base, name, value, form):
    with pytest.raises(EntrypointError, match=rf"Own\.{name} must be {form}.*rename it"):
        construct("own:Own", type("Own", (base,), {name: value}), make_context())


def test_a_member_that_the_constructor_sets_last_is_checked_too(make_context):
    class Own(Network):
        def __init__(self, context):
            super().__init__(context)
            self.input_names = ["age", "weight"]

    with pytest.raises(EntrypointError, match=r"Own\.input_names must be"):
        construct("own:Own", Own, make_context())


def with_logger(method):
    @functools.wraps(method)
    def call(self, *arguments):
        return method(self, *arguments, print)

    return call


def test_members_in_the_documented_form_are_accepted(make_context):
    class Declaring(Linear):
        input_names = {"columns": ("age", "weight")}

        def export_model(self, model, path, **options):
            return options

        @with_logger
        def train_labels(self, log):
            return LABELS.numpy()

    assert construct("own:Declaring", Declaring, make_context()).input_names == {"columns": ("age", "weight")}
