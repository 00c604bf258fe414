"""What a learner trains, and on which data. Replace both functions with your own."""

from sklearn.datasets import make_moons
from sklearn.neural_network import MLPClassifier

from metisfl_learner.adapters.sklearn import SklearnLearner


def build_model():
    """Return a model that maps the coordinates of a point to one of two half circles."""
    return MLPClassifier(hidden_layer_sizes=(32,), learning_rate_init=0.01)


def load_data(site):
    """The data of one site: 600 points, an array of shape (600, 2), and the half circles that they are on."""
    return make_moons(600, noise=0.1, random_state=site)


class MyLearner(SklearnLearner):
    def __init__(self, context):
        x, y = load_data(context.partition.index)
        train = (x[100:], y[100:])
        test = (x[:100], y[:100])
        super().__init__(context, build_model(), train, test, classes=[0, 1])
