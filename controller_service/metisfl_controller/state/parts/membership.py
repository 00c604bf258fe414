"""What is recorded about each learner: what it has announced, and what it has contributed to committed rounds."""

from metisfl.spec import FederationSpec
from metisfl_controller.rounds.bookkeeping.selector import History
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.state.data_sizes import DataSizes
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.learner_code import CodeRecord
from metisfl_controller.state.members import Members
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.records import Outcome, RoundRecord
from metisfl_controller.state.weights import ModelWeights, Weighing


class Membership:
    """The learners of the whole run, including those that have not joined this controller. `Registry` has the leases.

    Its coroutines raise StateError.
    """

    def __init__(self, store_thread: StoreThread, weighing: Weighing) -> None:
        self._store_thread = store_thread

        # What learners have announced.
        self.members = Members()
        self.first_groups: frozenset[str] = frozenset()
        """The groups with which the training has begun, or will begin."""
        self.data_sizes = DataSizes()
        self.code = CodeRecord()

        # What follows from the committed rounds.
        self.contributions: dict[str, int] = {}
        """The number of versions to which each learner has contributed."""
        self.examples: dict[str, int] = {}
        """The largest number of examples that each learner has reported with an update."""
        self.histories: dict[str, History] = {}
        """The history of each learner that a committed round has selected."""
        self.counted: dict[str, str] = {}
        """The latest task of each learner whose result is in a version."""
        self.weights = ModelWeights(weighing)
        """The learners' shares in the newest version or, after the end, in the published one."""

    async def load(self, outcome: Outcome | None) -> None:
        """Load what earlier controllers have recorded. Unless the run has an `outcome`, all members are now away."""
        read = self._store_thread.read
        self.code = CodeRecord(await read(HistoryReader.learner_code))
        for record in await read(HistoryReader.rounds):
            self.add_round(record)

        self.data_sizes = DataSizes(await read(HistoryReader.data_sizes))
        self.members = Members(await read(HistoryReader.members))
        if outcome is None:
            self.members.mark_away({*self.members.known, *self.contributions})
        else:
            await self.weigh_up_to(outcome.published_version)

    def add_round(self, record: RoundRecord) -> None:
        """Add a committed round to what is known of each learner: its weight, contributions, history and last task."""
        self.weights.add(record)
        for learner, contribution in record.contributed.items():
            self.examples[learner] = max(self.examples.get(learner, 0), contribution.examples)
            self.contributions[learner] = self.contributions.get(learner, 0) + 1

        for learner in (*record.contributed, *record.lost):
            earlier_history = self.histories.get(learner, History())
            report = record.contributed.get(learner)
            self.histories[learner] = History(
                last_round=record.number,
                rounds=earlier_history.rounds + 1,
                metrics={**earlier_history.metrics, **report.metrics} if report else dict(earlier_history.metrics),
                seconds=report.seconds if report else earlier_history.seconds,
            )

        # In this order, each learner's latest task is assigned last.
        for task in sorted(map(TaskId.parse, record.tasks), key=lambda task: (task.base_version, task.attempt)):
            self.counted[task.learner] = str(task)

    async def weigh_up_to(self, version: int | None) -> None:
        """Make `weights` describe this version, if the run has ended with an earlier one than the newest."""
        newest = self.weights.newest
        if version is None or newest is None or version >= newest.version:
            return
        self.weights = await self.advanced(self.weights, version)

    async def advanced(self, weights: ModelWeights, version: int) -> ModelWeights:
        """Add the rounds up to this version to `weights`, or to new ones if they are past it, and return the result."""
        if weights.version > version:
            weights = ModelWeights(weights.weighing)
        if (after := weights.version) < version:
            for record in await self._store_thread.read(lambda history: history.rounds(after, version - after)):
                weights.add(record)
        return weights

    async def save_first_groups(self, spec: FederationSpec) -> None:
        """Store the spec's groups as `first_groups`, unless the training has begun with others."""
        groups = [group.name for group in spec.training_groups]
        self.first_groups = await self._store_thread.run(lambda store: store.record_first_groups(groups))

    async def save_code(self) -> None:
        """Store the digests of learners' code, if they have changed."""
        if (entries := self.code.unsaved()) is not None:
            await self._store_thread.run(lambda store: store.record_learner_code(entries))

    async def save_members(self) -> None:
        """Store the members that have changed."""
        if changed := self.members.unsaved():
            await self._store_thread.run(lambda store: store.record_members(changed))

    async def save_data_sizes(self) -> None:
        """Store the sizes of the learners' data that have changed."""
        if changed := self.data_sizes.unsaved():
            await self._store_thread.run(lambda store: store.record_data_sizes(changed))
