"""This is the adapter for PyTorch Lightning. `LightningLearner` trains a LightningModule with Lightning's own
Trainer."""

from metisfl_learner.adapters.lightning.learner import LightningLearner

__all__ = ["LightningLearner"]
