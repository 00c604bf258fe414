"""Prepares `spec.table` for a model that exists already: as its file says, and not by the sites' new statistics.

A model has learnt its weights for one scaling. With the new sites' means, older patients would look as young as those
that it was trained on.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import BinaryIO

from metisfl.spec.table import TableSpec
from metisfl.tables.preparation import Preparation
from metisfl.wire.model_files import preparation_in, read_preparation
from metisfl.wire.tensor_files import read_header
from metisfl_controller.conductor.tables.statistics import Statistics
from metisfl_controller.rounds import messages as m
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.store_thread import StoreThread


class GivenPreparation:
    """Reads the table's preparation from the model. Learners need it to read their tables, so a Join waits for it.

    A federation that trains has `statistics`, which get the model's scaling. Otherwise, this takes their place.
    """

    def __init__(
        self,
        table: TableSpec,
        store_thread: StoreThread,
        checkpoints: Checkpoints,
        handle: Callable[[m.Event], None],
        statistics: Statistics | None = None,
    ) -> None:
        self._statistics = statistics
        self._table = table
        self._store_thread = store_thread
        self._checkpoints = checkpoints
        self._handle = handle
        self._settled = asyncio.Event()

    @property
    def for_join(self) -> str:
        """The value of JoinResponse.preparation, as JSON. It is empty if the model cannot be used."""
        return self._checkpoints.preparation

    async def settled(self) -> None:
        """Wait until `read` has ended, with or without a preparation."""
        await self._settled.wait()

    async def read(self, given: Awaitable[list[BinaryIO] | None] | None) -> None:
        """Store the table's preparation, read from the newest stored version or else from the `given` model.

        Without either, nothing is stored. If the model is unusable, the state machine gets InitialModelUnusable.
        In every case, the calls that wait in `settled` continue afterwards.
        """
        latest = self._checkpoints.latest
        try:
            if latest is not None:
                # After a restart, the model is already in the state directory.
                model_preparation = await self._store_thread.run(lambda store: read_preparation(store.path(latest)))
            else:
                model_files = None if given is None else await given
                if model_files is None:
                    return
                header = await asyncio.to_thread(read_header, model_files[0])
                model_preparation = preparation_in(header.metadata or {})

            if self._statistics is None:
                self._checkpoints.take_preparation(Preparation.for_model(self._table, model_preparation).to_json())
            else:
                self._statistics.keep_scaling(model_preparation)
        except (ValueError, TypeError) as error:
            use = "evaluated" if self._statistics is None else "loaded"
            self._handle(m.InitialModelUnusable(f"the initial model cannot be {use}: {error}"))
        finally:
            self._settled.set()
