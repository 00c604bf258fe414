"""This is the adapter for scikit-learn. `SklearnLearner` trains an estimator or a pipeline with `partial_fit` or
`warm_start`."""

from metisfl_learner.adapters.sklearn.learner import Examples, SklearnLearner, load_model

__all__ = ["Examples", "SklearnLearner", "load_model"]
