"""A learner around a model of Hugging Face Transformers."""

from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Literal

import torch
from torch import Tensor, nn
from torch.utils.data import Dataset

from metisfl.user_code.signatures import signature_of
from metisfl_learner.adapters.found_names import tokenizer_in
from metisfl_learner.adapters.torch import TorchLearner, pooling
from metisfl_learner.adapters.torch.classification import binary_accuracy, label_accuracy
from metisfl_learner.adapters.torch.labels import IGNORED
from metisfl_learner.adapters.torch.losses import TorchLoss
from metisfl_learner.adapters.torch.means import Mean
from metisfl_learner.adapters.torch.tensors.wrappers import unwrapped
from metisfl_learner.adapters.transformers.padding import MASK, Collator, padded, padded_alone, without_unused_columns
from metisfl_learner.adapters.transformers.splits import train_and_test
from metisfl_learner.checks.example_sets.description import TARGETS
from metisfl_learner.learner import LearnerContext, Weights
from metisfl_learner.pooling import PooledMetrics


def adam_w(parameters: Iterable[nn.Parameter], learning_rate: float) -> Any:
    """Return the optimiser that Transformers' own Trainer uses by default."""
    return torch.optim.AdamW(parameters, lr=learning_rate, weight_decay=0.0)


class TransformersLearner(TorchLearner):
    """This learner fine-tunes a Transformers model, with or without PEFT adapters.

    - `dataset`: a data set of tokenised examples. Each example is a dictionary that contains `labels` and the model's
      inputs, such as `input_ids`. You can also pass a dictionary of data sets with the splits "train" and "test" (or
      "validation"), such as a `datasets.DatasetDict`. If you pass a single data set, every tenth example is held out. A
      "test" or "validation" split that has no labels is not used for evaluation.
    - `collator`: a function that merges a list of examples into a batch. The default collator pads shorter texts. If
      you pass a collator that is not part of the Transformers library, it receives all columns of `dataset`, including
      columns that the model does not accept.
    - `tokenizer`: used to check that all sites have the same vocabulary. The default is the collator's tokenizer.
    - `options`: further arguments of TorchLearner. Three defaults differ here: the optimiser is AdamW and keeps its
      state from round to round, `micro_batch_size` is 32, and `send` is "trainable". With `send="trainable"`, a LoRA
      model sends only its adapters in each round.

    The learner minimises the loss that the model's forward pass returns. Raises ValueError if `dataset` is empty.

    If you use the double quantisation option of bitsandbytes, a site may be unable to join if it quantised a different
    base model than the other sites, or did so on a different kind of device. To avoid that, quantise the base model
    once, save it with `save_pretrained`, and load that folder at every site.

    To clip gradients and schedule the learning rate as Hugging Face's `Trainer` does, pass `max_grad_norm=1.0`, a
    `scheduler` and `scheduler_interval="step"`.
    """

    framework = "transformers"

    def __init__(
        self,
        context: LearnerContext,
        model: nn.Module,
        dataset: Dataset[Any] | Mapping[str, Dataset[Any]],
        *,
        collator: Collator | None = None,
        tokenizer: Any = None,
        **options: Any,
    ) -> None:
        train, test = train_and_test(dataset)
        defaults = {"optimizer": adam_w, "keep_optimizer": True, "send": "trainable", "micro_batch_size": 32}

        unwrapped_model = unwrapped(model)
        base_model = unwrapped_model.get_base_model() if hasattr(unwrapped_model, "get_base_model") else unwrapped_model
        self._columns = {*signature_of(base_model.forward).parameters, *TARGETS}
        self._base_model = base_model

        collator = options.pop("collate", collator) or _default_collator(base_model, context)
        collate = without_unused_columns(collator, self._columns)
        self._tokenizer: Any = tokenizer or getattr(collator, "tokenizer", None) or tokenizer_in(collator)
        self._tokenizer_holders = (self._tokenizer,)
        super().__init__(context, model, train, test, collate=collate, **{**defaults, **options})

    def export_model(self, weights: Weights, folder: Path, *, merge: bool = False) -> None:
        super().export_model(weights, folder, merge=merge)
        if hasattr(self._tokenizer, "save_pretrained"):
            self._tokenizer.save_pretrained(str(folder))

    def _export_batch(self) -> Any:
        batch = (self._train if self.train_examples else self._test).first()
        if not isinstance(batch, Mapping):
            return None
        return {name: batch[name] for name in batch if name in self._columns}

    def outputs_and_targets(self, batch: Any) -> tuple[Any, Any]:
        # Drop other columns, because models forward unknown arguments to functions that reject them.
        return super().outputs_and_targets({name: batch[name] for name in batch if name in self._columns})

    def _batch_accuracy(self, loss: TorchLoss, scores: Any, targets: Any) -> Mean | None:
        match self._prediction_kind(loss, scores, targets):
            case "tokens":
                return label_accuracy(scores.argmax(dim=-1), targets)
            case "labels":
                return binary_accuracy(scores > 0, targets)
        return super()._batch_accuracy(loss, scores, targets)

    def _pool_classes(self, pooled: PooledMetrics, loss: TorchLoss, scores: Any, targets: Any) -> None:
        match self._prediction_kind(loss, scores, targets):
            case "tokens":
                pooling.add_labels(pooled, scores, targets, IGNORED)
            case "labels":
                pooling.add_decisions(pooled, scores, targets)
            case _:
                super()._pool_classes(pooled, loss, scores, targets)

    def _prediction_kind(self, loss: TorchLoss, scores: Any, targets: Any) -> Literal["tokens", "labels"] | None:
        """Return "tokens" if the model predicts a class for each token, "labels" if it is multi-label, and otherwise
        None.

        The learner cannot observe a loss that the model computes itself, so the model's type and configuration decide.
        """
        if loss.call is None and isinstance(scores, Tensor) and isinstance(targets, Tensor):
            model = self._base_model
            if model.loss_type in ("ForTokenClassification", "ForMaskedLM") and scores.shape[:-1] == targets.shape:
                return "tokens"
            if model.config.problem_type == "multi_label_classification" and scores.shape == targets.shape:
                return "labels"
        return None


def _default_collator(model: Any, context: LearnerContext) -> Collator:
    """Return a collator that pads texts with the model's padding token, or with 0 if it has none.

    In private training, it also pads single texts, provided that padding does not change the model's result.
    """
    pad_token = getattr(model.config, "pad_token_id", None)
    takes_mask = MASK in signature_of(model.forward).parameters
    # A classifier without a padding token reads the last position, so padding would change its result.
    allows_padding = takes_mask and (pad_token is not None or _can_generate(model))
    if context.private_training and allows_padding:
        limit = getattr(model.config, "max_position_embeddings", None)
        return partial(padded_alone, pad_token=pad_token or 0, limit=limit)
    return partial(padded, pad_token=pad_token or 0)


def _can_generate(model: Any) -> bool:
    return hasattr(model, "can_generate") and bool(model.can_generate())
