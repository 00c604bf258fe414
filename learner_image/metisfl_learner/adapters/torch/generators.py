"""PyTorch's random numbers on the CPU and on a model's devices."""

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager

import torch
from torch import Tensor


class DeviceGenerator:
    """The global generator of a device, with the methods of a torch.Generator that save and restore it."""

    def __init__(self, device: torch.device) -> None:
        self._device = device

    def get_state(self) -> Tensor:
        return torch.get_device_module(self._device).get_rng_state(self._device)

    def set_state(self, state: Tensor) -> None:
        torch.get_device_module(self._device).set_rng_state(state, self._device)


def accelerators_of(tensors: Iterable[Tensor]) -> list[torch.device]:
    """Return the devices of these tensors other than the CPU, in the order of their first use."""
    return list(dict.fromkeys(tensor.device for tensor in tensors if tensor.device.type not in ("cpu", "meta")))


def seeded(seed: int, tensors: Iterable[Tensor] = ()) -> AbstractContextManager[None]:
    """Do what `seeded_on` does, for the devices of `tensors`."""
    return seeded_on(seed, accelerators_of(tensors))


@contextmanager
def seeded_on(seed: int, accelerators: Iterable[torch.device]) -> Iterator[None]:
    """Seed the generators of the CPU and of these devices during the block, and restore them afterwards."""
    with ExitStack() as restore:
        restore.callback(torch.set_rng_state, torch.get_rng_state())
        torch.default_generator.manual_seed(seed)
        for device in accelerators:
            backend = torch.get_device_module(device)
            restore.callback(backend.set_rng_state, backend.get_rng_state(device), device)
            # torch.manual_seed would also seed devices that others use, and that are not restored.
            seed_current = getattr(backend, "manual_seed", None) or backend.manual_seed_all
            seed_current(seed)
        yield
