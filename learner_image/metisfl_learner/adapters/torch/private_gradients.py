"""The gradients of DP-SGD for a module: clipped for each example, added up, and with noise."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils.data import BatchSampler, DataLoader, RandomSampler, SequentialSampler, default_collate

from metisfl.host.extras import lacking
from metisfl_learner.adapters.torch.batch_norm import normalises_batches
from metisfl_learner.adapters.torch.batches import Collate, Columns, Examples
from metisfl_learner.adapters.torch.example_gradients import ExampleGradients, Gradients
from metisfl_learner.pending_warnings import Warn
from metisfl_learner.private_training import PrivateTraining

_GRADIENT_BYTES = 256 << 20
"""The gradients of a batch's examples are computed in parts of about this size."""

_TRIED_EXAMPLES = 3


class Sampled:
    """Examples by their indices. Of a DataLoader, only the data set and `collate_fn` are used."""

    def __init__(self, given: Examples | None, dataset: Any, collate: Collate | None) -> None:
        """`dataset`: that of `given`, as `batches_of` makes it. Raises ValueError."""
        if isinstance(given, DataLoader):
            _require_plain(given)
            collate = given.collate_fn
        self._dataset = dataset
        self._collate = collate or default_collate

    def __len__(self) -> int:
        return len(self._dataset)

    def fetch(self, indices: Sequence[int]) -> Sequence[Any]:
        """What `batch` makes a batch of. Random transformations of the data set happen here."""
        return indices if isinstance(self._dataset, Columns) else [self._dataset[index] for index in indices]

    def batch(self, fetched: Sequence[Any]) -> Any:
        if isinstance(self._dataset, Columns):
            return self._dataset[torch.tensor(fetched)]
        return self._collate(list(fetched))


class PrivateGradients:
    """The model must be in the mode for training. Raises ValueError if it cannot be trained privately."""

    def __init__(self, gradients: ExampleGradients, examples: Sampled, part_size: int | None, warn: Warn) -> None:
        """`part_size`: the most examples that the model gets at once."""
        if missing := lacking("privacy", "opacus"):
            raise ValueError(f"differential privacy {missing}")
        _require_private_layers(gradients.model)
        self._gradients = gradients
        self._examples = examples
        self._sizes = [parameter.numel() for parameter in gradients.parameters]
        self._part_size = min(part_size or len(examples), max(1, _GRADIENT_BYTES // (4 * sum(self._sizes))))
        tried = examples.fetch(range(min(_TRIED_EXAMPLES, len(examples))))
        with torch.random.fork_rng(devices=[]), _constant_buffers(gradients.model):
            singles = [examples.batch([each]) for each in tried]
            gradients.of_one(singles[0])  # in the mode for training, in which buffers may change
            self._losses = gradients.batched_losses(examples.batch(tried), singles)
        if self._losses is None:
            warn(
                "ExamplesOneAtATime",
                "Opacus does not give the gradients of single examples for this model, loss and collate function, so "
                "the model gets one example at a time, which is slower",
            )

    @property
    def is_batched(self) -> bool:
        return self._losses is not None

    @contextmanager
    def training(self) -> Iterator[None]:
        """The context for `noisy_mean` and `clipped_sum`. Raises ValueError at its end if a buffer has changed."""
        with _constant_buffers(self._gradients.model), self._gradients.hooks() if self.is_batched else nullcontext():
            yield

    def noisy_mean(self, indices: Sequence[int], privacy: PrivateTraining) -> list[Tensor]:
        """The gradient of each parameter for one step on these examples."""
        sums = self.clipped_sum(indices, privacy.clip_norm)
        noise = torch.from_numpy(privacy.noise(sum(self._sizes))).split(self._sizes)
        return [
            total.add_(part.to(total)).div_(privacy.expected_batch_size).to(parameter.dtype).view(parameter.shape)
            for total, part, parameter in zip(sums, noise, self._gradients.parameters, strict=True)
        ]

    def clipped_sum(self, indices: Sequence[int], clip_norm: float) -> list[Tensor]:
        """For each parameter, a flat tensor of at least float32. Gradients that are not finite count as zero."""
        sums = [
            torch.zeros(p.numel(), dtype=torch.promote_types(p.dtype, torch.float32), device=p.device)
            for p in self._gradients.parameters
        ]
        for gradients in self._parts(indices):
            rows = [each.reshape(len(each), -1).to(total.dtype) for each, total in zip(gradients, sums, strict=True)]
            norms = torch.stack([each.norm(dim=1).to(sums[0]) for each in rows]).norm(dim=0)
            if not (finite := norms.isfinite()).all():
                rows, norms = [each[finite.to(each.device)] for each in rows], norms[finite]
            factors = (clip_norm / norms).clamp(max=1)
            for total, each in zip(sums, rows, strict=True):
                total.add_(factors.to(total) @ each)
        return sums

    def _parts(self, indices: Sequence[int]) -> Iterable[Gradients]:
        size = self._part_size if self.is_batched else 1
        for start in range(0, len(indices), size):
            part = indices[start : start + size]
            batch = self._examples.batch(self._examples.fetch(part))
            if self._losses is None:
                yield self._gradients.of_one(batch)
            else:
                yield self._gradients.of_batch(batch, len(part), self._losses)


def _require_plain(loader: DataLoader[Any]) -> None:
    sampler = loader.sampler
    plain = type(sampler) is SequentialSampler or (type(sampler) is RandomSampler and not sampler.replacement)
    if not (
        plain
        and type(loader.batch_sampler) is BatchSampler
        and loader.batch_size
        and len(sampler) == len(loader.dataset)
    ):
        raise ValueError(
            "with differential privacy, the learner draws the batches itself, so the train DataLoader cannot have a "
            "sampler of its own: pass the data set, or a Subset of it"
        )


def _require_private_layers(model: nn.Module) -> None:
    if normalises_batches(model) or any(_lacks_statistics(module) for module in model.modules()):
        raise ValueError(
            "BatchNorm mixes the examples of a batch, which differential privacy does not allow: replace it by "
            "GroupNorm or LayerNorm, or freeze it with eval()"
        )
    if any(getattr(module, "max_norm", None) for module in model.modules()):
        raise ValueError("an Embedding with max_norm changes the rows that the examples use, without noise: remove it")


def _lacks_statistics(module: nn.Module) -> bool:
    """Such a layer normalises with its batch even if it is frozen."""
    return isinstance(module, nn.modules.batchnorm._BatchNorm) and module.running_mean is None


@contextmanager
def _constant_buffers(model: nn.Module) -> Iterator[None]:
    before = {name: buffer.clone() for name, buffer in model.named_buffers()}
    yield
    for name, buffer in model.named_buffers():
        if name in before and not torch.equal(buffer, before[name]):
            raise ValueError(f"training changes the buffer '{name}', which has no noise: use a layer without it")
