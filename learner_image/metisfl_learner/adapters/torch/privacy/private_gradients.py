"""The gradients of DP-SGD for a module: clipped for each example or person, added up, and with noise.

Before its first task, a learner compares Opacus's gradients with those that it computes for a few examples, one at a
time. If they differ, for example because the model mixes the examples of a batch, it trains one example at a time.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import Any

import torch
from torch import Tensor, nn

from metisfl.differential_privacy.randomness import DEVICE_BLOCK, gaussian
from metisfl.host.extras import lacking
from metisfl_learner.adapters.torch.batch_norm import normalises_batches
from metisfl_learner.adapters.torch.generators import seeded
from metisfl_learner.adapters.torch.privacy.clipping import add_clipped
from metisfl_learner.adapters.torch.privacy.example_gradients import ExampleGradients, Gradients, Losses
from metisfl_learner.adapters.torch.privacy.single_examples import SingleExamples, groups, joined
from metisfl_learner.checks.notes import log_once
from metisfl_learner.private_training import COMPARING_LOSS, PrivateTraining

_GRADIENT_BYTES = 256 << 20
"""The gradients of a batch's examples are computed in parts of about this size."""

_TRIED_EXAMPLES = 4
_SEARCHED_EXAMPLES = 64
"""The number of examples among which the trial looks for some of the same shape."""


class PrivateGradients:
    """Computes the clipped and noisy gradients of a model, which must be in training mode. Raises ValueError if it
    cannot be trained privately."""

    def __init__(
        self,
        gradients: ExampleGradients,
        examples: SingleExamples,
        part_size: int | None,
        trials: dict[object, Losses | None] | None = None,
    ) -> None:
        """Check the model, and choose how to compute its gradients.

        `part_size` limits the examples that it gets at once. `trials` has the choices of this learner's earlier
        instances in a simulation, and gets this one.
        """
        if missing := lacking("privacy", "opacus"):
            raise ValueError(f"differential privacy {missing}")
        _require_private_layers(gradients.model)
        self._gradients = gradients
        self._examples = examples
        self._sizes = [parameter.numel() for parameter in gradients.parameters]
        bytes_per_example = 4 * sum(self._sizes)  # in float32
        fitting_examples = max(1, _GRADIENT_BYTES // bytes_per_example)
        self._part_size = min(part_size or len(examples), fitting_examples)

        trials = {} if trials is None else trials
        model = gradients.model
        key = type(model).__name__, *(name for name, parameter in model.named_parameters() if parameter.requires_grad)
        if key not in trials:
            trials[key] = _try_batches(gradients, examples)
        self._losses = trials[key]
        if self._losses is None:
            log_once(
                "Opacus does not give the gradients of single examples for this model, loss and collate function, so "
                "the model gets one example at a time, which is slower",
            )

    @property
    def is_batched(self) -> bool:
        return self._losses is not None

    @contextmanager
    def training(self) -> Iterator[None]:
        """Prepare the model for calls of `noisy_mean` and `clipped_sums` in the block.

        Raises ValueError afterwards if a buffer has changed.
        """
        hooks = self._gradients.hooks() if self.is_batched else nullcontext()
        with _constant_buffers(self._gradients.model), hooks:
            yield

    def clipped_sums(self, indices: Sequence[int], privacy: PrivateTraining) -> list[Tensor]:
        """Return the sum of the clipped gradients for each parameter: flat, in at least float32, and in multiples of
        the clipping norm."""
        sums = [zeros[0] for zeros in self._zeros(count=1)]
        parts: Iterator[Gradients]
        if privacy.persons is None:
            parts = (gradients for _, gradients in self._parts(indices))
        else:
            parts = self._person_gradients(indices, privacy.sizes(len(indices)).tolist())
        for gradients in parts:
            add_clipped(sums, gradients, privacy.clip_norm)
        return sums

    def noisy_mean(self, indices: Sequence[int], privacy: PrivateTraining) -> list[Tensor]:
        """Return the gradient of each parameter for one step on these examples."""
        parameters = self._gradients.parameters
        clip_norm = privacy.clip_norm
        sums = self.clipped_sums(indices, privacy)
        noise = _noise(privacy, sum(self._sizes), sums[0].device).split(self._sizes)
        for total, parameter_noise in zip(sums, noise, strict=True):
            # Once the noise has been added, rounding and underflow reveal nothing.
            total.add_(parameter_noise.to(total.dtype).to(total.device)).mul_(clip_norm / privacy.expected_batch_size)
        return [total.to(p.dtype).view(p.shape) for total, p in zip(sums, parameters, strict=True)]

    def _person_gradients(self, indices: Sequence[int], sizes: Sequence[int]) -> Iterator[Gradients]:
        """Yield the mean gradient of each person. `sizes` says how many of `indices` each person has."""
        end = 0
        for first_person in range(0, len(sizes), self._part_size):
            # The examples of this part's persons are `indices[start:end]`.
            counts = torch.tensor(sizes[first_person : first_person + self._part_size])
            start = end
            end = start + int(counts.sum())
            person_of_example = torch.arange(len(counts)).repeat_interleave(counts)

            totals = self._zeros(len(counts))
            for positions, gradients in self._parts(indices[start:end]):
                # Add by index. In a product with a matrix of weights, one person's NaN would reach the other persons.
                for total, gradient in zip(totals, gradients, strict=True):
                    rows = gradient.reshape(len(gradient), -1).to(total.dtype)
                    total.index_add_(0, person_of_example[list(positions)].to(total.device), rows)
            yield [total.div_(counts.to(total.device)[:, None]) for total in totals]

    def _zeros(self, count: int) -> Gradients:
        """Return `count` flat rows of zeros for each parameter, in at least float32."""
        parameters = self._gradients.parameters
        return [p.new_zeros(count, p.numel(), dtype=torch.promote_types(p.dtype, torch.float32)) for p in parameters]

    def _parts(self, indices: Sequence[int]) -> Iterator[tuple[Sequence[int], Gradients]]:
        """Yield the gradients of some examples at a time, with their positions in `indices`."""
        for batch, rows, positions in self._examples.parts(indices, self._part_size if self.is_batched else 1):
            if self._losses is None or rows is None:
                yield positions, self._gradients.of_one(batch)
            else:
                yield positions, self._gradients.of_batch(batch, rows, self._losses)


def _try_batches(gradients: ExampleGradients, examples: SingleExamples) -> Losses | None:
    """Return the losses with which Opacus gives the gradients of single examples, if any. Raises ValueError."""
    with seeded(0, gradients.parameters), _constant_buffers(gradients.model):
        singles = _trial_examples(examples)
        gradients.of_one(singles[0])  # Run one example in training mode, to see whether a buffer changes.
        if len(singles) == 1:  # A single example cannot show whether the model keeps examples apart.
            return None
        if gradients.needs_several(joined(singles), singles):
            raise ValueError(COMPARING_LOSS)
        return gradients.batched_losses(joined(singles), singles)


def _trial_examples(examples: SingleExamples) -> list[Any]:
    """Return a few examples that can be joined, each as a batch of one. If none can, return only the first example."""
    for _, group in groups(examples.spread(_SEARCHED_EXAMPLES), _TRIED_EXAMPLES):
        if len(group) > 1:
            return group
    return [examples.alone(0)]


def _noise(privacy: PrivateTraining, count: int, device: torch.device) -> Tensor:
    """Return noise in float64 and in multiples of the clipping norm. It is computed on `device` if that has float64."""
    if device.type == "cpu" or not _has_float64(device):
        return torch.from_numpy(privacy.noise(count) / privacy.clip_norm)
    noise = torch.empty(count, dtype=torch.float64, device=device)
    for part, words in zip(noise.split(DEVICE_BLOCK), privacy.noise_words(count), strict=True):
        part.copy_(gaussian(torch.from_numpy(words).to(device), torch))
    return noise.mul_(privacy.noise_multiplier)


def _has_float64(device: torch.device) -> bool:
    try:
        torch.zeros(1, dtype=torch.float64, device=device)
    except TypeError, RuntimeError:  # Apple's GPUs, for example
        return False
    return True


def _require_private_layers(model: nn.Module) -> None:
    """Raise ValueError if the model has a layer through which examples would reach it without clipping and noise."""
    if normalises_batches(model.modules()) or any(_lacks_statistics(module) for module in model.modules()):
        raise ValueError(
            "BatchNorm mixes the examples of a batch, which differential privacy does not allow: replace it by "
            "GroupNorm or LayerNorm, or freeze it with eval()"
        )
    if any(getattr(module, "max_norm", None) for module in model.modules()):
        raise ValueError("an Embedding with max_norm changes the rows that the examples use, without noise: remove it")


def _lacks_statistics(module: nn.Module) -> bool:
    """Return whether this is a BatchNorm layer without running statistics, which normalises with its batch even if it
    is frozen."""
    return isinstance(module, nn.modules.batchnorm._BatchNorm) and module.running_mean is None


@contextmanager
def _constant_buffers(model: nn.Module) -> Iterator[None]:
    """Raise ValueError after the block if it has changed one of the model's buffers."""
    before = {name: buffer.clone() for name, buffer in model.named_buffers()}
    yield
    for name, buffer in model.named_buffers():
        if name in before and not torch.equal(buffer, before[name]):
            raise ValueError(f"training changes the buffer '{name}', which has no noise: use a layer without it")
