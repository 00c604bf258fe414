"""This is the adapter for PyTorch. You pass a module and its data, and `TorchLearner` provides the training loop."""

from metisfl_learner.adapters.common import EVALUATION_BATCH
from metisfl_learner.adapters.torch.batch_norm import names_without_batch_norm
from metisfl_learner.adapters.torch.batches import Examples
from metisfl_learner.adapters.torch.gradients import Correction, ProximalTerm
from metisfl_learner.adapters.torch.heads import PretrainedLearner, standardised
from metisfl_learner.adapters.torch.learner import TorchLearner
from metisfl_learner.adapters.torch.optimizers import GradientDescent, Optimizer, OptimizerFactory
from metisfl_learner.adapters.torch.prediction import torch_predictor
from metisfl_learner.adapters.torch.tensors.weights import tied_names

__all__ = [
    "EVALUATION_BATCH",
    "Correction",
    "Examples",
    "GradientDescent",
    "Optimizer",
    "OptimizerFactory",
    "PretrainedLearner",
    "ProximalTerm",
    "TorchLearner",
    "names_without_batch_norm",
    "standardised",
    "tied_names",
    "torch_predictor",
]
