"""Builds, loads and closes the parts of a federation's committed state."""

from metisfl.logs import logger
from metisfl.spec import FederationSpec
from metisfl.wire.transport import Transport
from metisfl_controller.aggregation.memory import ModelMemory
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.evaluations import Evaluations
from metisfl_controller.state.parts.found_at_start import FoundAtStart
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.parts.stored_warnings import StoredWarnings
from metisfl_controller.state.records import Snapshot
from metisfl_controller.state.store import Store
from metisfl_controller.state.weights import Weighing


class CommittedState:
    """All parts of one federation's state. Pass a class the parts that it uses, and not this.

    Only code that starts, ends or describes the whole run takes all of them.
    """

    def __init__(
        self, store: Store, memory: ModelMemory, transport: Transport, weighing: Weighing | None = None
    ) -> None:
        self.store_thread = thread = StoreThread(store)
        self.found = FoundAtStart.of(store)
        self.model_format = ModelFormat(transport, memory)
        self.warnings = StoredWarnings(thread, logger(__name__))
        self.membership = Membership(thread, weighing or Weighing())
        self.evaluations = Evaluations(thread)
        self.checkpoints = Checkpoints(store, thread, self.model_format, self.membership, self.warnings)
        self.results = Results(thread, self.checkpoints, self.evaluations, self.membership, self.warnings)
        self.incarnation = 0
        """The number of times that a controller has started with this state."""

    async def load(self) -> Snapshot:
        """Load the state of an earlier controller, before anything else uses the parts. Raises StateError."""
        snapshot = await self.checkpoints.load()
        self.incarnation = snapshot.incarnation
        await self.warnings.load(self.found.changed_fields)
        await self.evaluations.load(snapshot.latest)
        await self.membership.load(snapshot.outcome)
        await self.results.load(snapshot.outcome)
        return snapshot

    async def keep_spec(self, spec: FederationSpec) -> None:
        """Record the code, parameters, accepted faults and groups of the coming rounds. Raises StateError."""
        await self.store_thread.run(lambda store: store.code_copies.record(spec))
        await self.store_thread.run(lambda store: store.faults.record_accepted(spec.accept))
        await self.membership.save_first_groups(spec)

    async def close(self) -> None:
        await self.store_thread.close()
