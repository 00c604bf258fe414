"""Compares a predictor's answers for a few held-out examples with what a TorchLearner has scored for them."""

from collections.abc import Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor
from torch.utils.data import DataLoader, Subset

from metisfl_learner.adapters.torch.batches import first_column
from metisfl_learner.adapters.torch.classification import THRESHOLDS, ClassificationCall
from metisfl_learner.adapters.torch.generators import seeded
from metisfl_learner.adapters.torch.learner import TorchLearner
from metisfl_learner.adapters.torch.losses import scores_of
from metisfl_learner.adapters.torch.prediction import TorchPredict, for_each_class, probabilities_of
from metisfl_learner.adapters.torch.widening import required_autocast
from metisfl_learner.checks.predictions import TRANSFORMED_INPUTS, Comparison, HeldOutRows
from metisfl_learner.learner import Learner
from metisfl_learner.prediction import Predictor, TrainedModel

_ROWS = 64
_EXAMPLES = 4
_MOST_READ = 5000
"""The most examples that are read in search of some that the learner has."""

_OTHER_INPUTS = f"it gives other answers for held-out examples. {TRANSFORMED_INPUTS}; torch_predictor takes preprocess="
_OTHER_TARGETS = "the constructor transforms the target, and it does not undo that; torch_predictor takes postprocess="
_OTHER_READING = (
    "it reads the model's outputs in another way than the loss does. If the model ends with softmax or a sigmoid, and "
    "the loss expects logits, remove that layer. Otherwise, give torch_predictor a function from the outputs to "
    "probabilities, as in postprocess=torch.sigmoid"
)


@torch.no_grad()
def compare_outputs(
    learner: Learner, predictor: Predictor, trained: TrainedModel, rows: HeldOutRows
) -> Comparison | None:
    """Compare with a learner that has just evaluated. Returns None if its outputs for such examples are not known."""
    if not isinstance(learner, TorchLearner) or type(learner).evaluate is not TorchLearner.evaluate:
        return None
    try:
        with seeded(0, learner.model.parameters()):
            batch = _first_held_out(learner, _EXAMPLES if predictor.read else _ROWS)
        # A widened model only needs autocast for frozen 16-bit parameters, and is more exact without it.
        has_frozen_16_bits = required_autocast(learner.model) is not None
        needs_autocast = learner._enters_autocast or (learner._is_widened and has_frozen_16_bits)
        with seeded(0, learner.model.parameters()):
            outputs, targets = learner._autocast_forward(batch) if needs_autocast else learner._forward(batch)
        call = learner._loss(outputs, targets).call
        scores = scores_of(outputs)
        is_exact = scores.is_cpu and scores.element_size() >= 4 and not needs_autocast
        scores, targets = _as_rows(scores), _as_rows(targets)
    except Exception:  # noqa: BLE001 - its batches or outputs have a form of their own
        return None

    count = len(scores)
    subject = f"{count} held-out examples"
    takes_own_inputs = isinstance(predictor.predict, TorchPredict) and not (
        predictor.predict.network.preprocess or predictor.predict.collate
    )
    is_aligned = len(rows.y) == learner.test_examples and _rise_together(_as_rows(rows.y[:count]), targets)
    inputs: Any
    if predictor.read is None and is_aligned:
        inputs = rows.x[:count]
    elif predictor.read is not None and (files := _files_of(learner._test.dataset, range(count))):
        inputs = [next(iter(predictor.read(Path(file))))[1] for file in files]
    elif takes_own_inputs and isinstance(batch, tuple | list) and len(batch) == 2:
        inputs = batch[0]
        if not isinstance(inputs, Tensor):
            return None
        inputs = inputs.cpu()
        match _reads_own_inputs(learner, predictor, trained.parameters.get("data", "")):
            case False:
                return Comparison(subject, _OTHER_INPUTS)
            case None:
                subject += ", as the learner has prepared them; the predictor's own inputs were not compared"
    else:
        return None
    with seeded(0):
        answers = _as_rows(predictor.predict(inputs))

    def is_answer(expected: Tensor) -> bool:
        return _are_close(answers, expected, 1e-3 if is_exact else 0.1)

    is_classifier = bool(trained.classes if predictor.classes is None else predictor.classes)
    is_regression = not is_classifier and call is None
    if is_regression and is_aligned and not _are_close(targets, _as_rows(rows.y[:count]), 1e-3):
        # The function that undoes the constructor's transformation is unknown, but it keeps the order.
        if is_answer(scores):
            return Comparison(subject, _OTHER_TARGETS)
        return Comparison(subject, "" if not is_exact or _rise_together(scores, answers) else _OTHER_INPUTS)

    usual = [probabilities_of(scores), scores] if is_classifier else [scores]
    expected = usual
    if call is not None and call.scores.numel() == scores.numel():
        # A loss may change the outputs for training only, for example by a margin.
        is_direct = torch.equal(call.scores.cpu().double().flatten(), scores.flatten())
        expected = [_read_by(call, scores.shape), *([] if is_direct else usual)]
    if is_classifier:
        usual, expected = list(map(for_each_class, usual)), list(map(for_each_class, expected))
    if any(map(is_answer, expected)):
        return Comparison(subject)
    return Comparison(subject, _OTHER_READING if any(map(is_answer, usual)) else _OTHER_INPUTS)


def _first_held_out(learner: TorchLearner, count: int) -> Any:
    """Return a batch with the first examples of the held-out data set, even if its DataLoader shuffles."""
    test = learner._test
    if isinstance(test.source, DataLoader):
        return test.source.collate_fn([test.dataset[index] for index in range(min(count, test.examples))])
    return next(iter(test.for_evaluation(lambda: count)))


def _files_of(dataset: Any, indices: Sequence[int]) -> list[Any]:
    """Return the files of some examples of `ImageFiles` or of torchvision's `ImageFolder`, and none for other data."""
    if isinstance(dataset, Subset):
        return _files_of(dataset.dataset, [dataset.indices[index] for index in indices])
    kinds = {base.__name__ for base in type(dataset).__mro__}
    if "ImageFiles" in kinds:
        return [dataset.files[index] for index in indices]
    return [dataset.samples[index][0] for index in indices] if "ImageFolder" in kinds else []


def _reads_own_inputs(learner: TorchLearner, predictor: Predictor, data: str) -> bool | None:
    """Return whether the predictor finds the learner's input tensors in the path `data`, or None if that is unknown."""
    train, test = first_column(learner._train.dataset), first_column(learner._test.dataset)
    if predictor.read is None or not data or train is None or test is None:
        return None

    def digest(example: Any) -> int:
        return hash(torch.as_tensor(example).cpu().half().numpy().tobytes())

    own = {digest(example) for inputs in (train, test) for example in inputs[:_MOST_READ]}
    found = set()
    count = 0
    with suppress(Exception):  # New data need not have the form of the training data.
        for example in islice(predictor.read(Path(data)), _MOST_READ):
            count += 1
            found |= own & {digest(example[1])}
            if len(found) >= min(_EXAMPLES, len(own)):
                return True
        if len(train) <= count < _MOST_READ:
            return False
    return None


def _read_by(call: ClassificationCall, shape: Sequence[int]) -> Tensor:
    """Return the probabilities that a classification loss has taken its argument for."""
    scores = call.scores.cpu().double().reshape(shape)
    if call.function not in THRESHOLDS:
        return scores.softmax(dim=1)
    return scores.sigmoid() if THRESHOLDS[call.function] == 0 else scores


def _as_rows(values: Any) -> Tensor:
    """Return float64 of shape (examples, values)."""
    tensor = values.cpu() if isinstance(values, Tensor) else torch.tensor(np.asarray(values))
    return tensor.double().reshape(len(tensor), -1)


def _are_close(one: Tensor, other: Tensor, tolerance: float) -> bool:
    """Compare within a fraction of the differences between examples, which are small after little training."""
    other = other.nan_to_num()
    allowed = tolerance * float((other - other.mean(dim=0)).abs().max() + other.abs().max() / 20)
    return one.shape == other.shape and torch.allclose(one.nan_to_num(), other, rtol=0, atol=allowed)


def _rise_together(one: Tensor, other: Tensor) -> bool:
    """Return whether `other` never falls where `one` rises. One-hot rows of `other` count as their index."""
    values = other.argmax(dim=1) if other.shape[1] > one.shape[1] else other[:, 0]
    rises = one[:, :1] > one[:, 0]
    return len(one) == len(other) and not (rises & (values[:, None] < values)).any()
