"""The clients that are not connected."""

import heapq

import numpy as np

from metisfl_simulation.population.clients import Clients


class Pool:
    """Hands out available clients in random order. Each operation takes constant or logarithmic time."""

    def __init__(self, clients: Clients, rng: np.random.Generator) -> None:
        self._clients = clients
        self._rng = rng
        self._stack = rng.permutation(len(clients))
        """The first `_size` entries are shuffled, and the last of them is taken next."""
        self._size = len(clients)
        self._asleep: list[tuple[float, int]] = []
        """A heap of the clients that were found to be unavailable, ordered by when they become available."""

    def take(self, now: float) -> int | None:
        """Remove a client that is available now from the pool, and return it. Returns None if there is none."""
        # Put back the clients whose period of availability has begun.
        while self._asleep and self._asleep[0][0] <= now:
            _, woken_client = heapq.heappop(self._asleep)
            self.put(woken_client)

        # Take clients until one is available, and set the others aside.
        while self._size:
            self._size -= 1
            client: int = self._stack.item(self._size)
            start, _ = self._clients.window(client, now)
            if start <= now:
                return client
            heapq.heappush(self._asleep, (start, client))
        return None

    def put(self, client: int) -> None:
        """Return a client to a random place in the pool. This is one step of the Fisher-Yates shuffle."""
        position = int(self._rng.random() * (self._size + 1))
        self._stack[self._size] = self._stack[position]
        self._stack[position] = client
        self._size += 1

    def upcoming(self, count: int) -> list[int]:
        """Return up to `count` clients that will probably be taken next."""
        clients: list[int] = self._stack[max(0, self._size - count) : self._size].tolist()
        return clients
