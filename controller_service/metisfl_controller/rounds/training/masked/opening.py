"""Opens a masked sum: asks its contributors for the shares that remove the masks.

The sum is on disk by then, so a restarted controller continues here. Learners answer for one set of contributors
only: if too few do, the round begins again with the same contributors.

Learners with identity keys first confirm the contributors to each other. For a contributor that is lost before it
confirms, the others get the attestation that came with its update.
"""

from collections.abc import Callable, Mapping, Set
from dataclasses import replace

from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.roster import alias_of
from metisfl.secure_aggregation.unmasking import Unmasking
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.training.masked import messages as masks
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.rounds.values.tasks import TaskId

ANSWER_SECONDS = 60.0
"""Time limit for learners, which may have to reconnect to a restarted controller."""

SPARE_SECONDS = 2.0
"""How long to wait for further answers when there are enough. They can replace wrong ones."""


class Opening:
    """Collects the shares that remove the masks from one sum. Times are on the clock of the machine's `now`."""

    def __init__(
        self,
        masked: masks.MaskedSum,
        ready: Mapping[str, object],
        emit: Callable[[m.Command], None],
        deadline: float,
        is_site: Callable[[str], bool],
    ) -> None:
        """Ask the contributors that are connected.

        `ready` holds the connected learners, and the caller keeps it current. Sites are told who has contributed.
        """
        self.masked = masked
        self._ready = ready
        self._emit = emit
        self._contributors = masked.contributors
        self._positions = {masked.tasks[position].learner: position for position in self._contributors}
        self._deadline = deadline
        self._is_site = is_site
        self._aliases = tuple(sorted(map(alias_of, self._positions)))
        self._enough_since: float | None = None
        self._awaited = set(self._positions)
        """Learners that have not answered."""
        self._unable: set[str] = set()
        """Learners that cannot answer, for example because they lost their keys in a restart."""
        self._has_confirmations = not masked.roster.has_identities
        """Whether the confirmations are complete, so that contributors can be asked for shares."""
        self._confirmations: dict[int, bytes] = {}
        self._unmasking: Unmasking | None = None
        self.failure = ""
        """Why the masks cannot be removed; empty while they may be."""
        try:
            self._unmasking = Unmasking(masked.roster, masked.shared, self._contributors)
        except SecureAggregationError as error:
            self.failure = str(error)
            return
        for learner in self._positions:
            self.appeared(learner)

    def appeared(self, learner: str) -> bool:
        """Ask a ready learner for what is still needed from it. Returns whether it was asked."""
        should_ask = learner in self._awaited and learner in self._ready
        if should_ask:
            task = self.masked.tasks[self._positions[learner]]
            confirmations = self._confirmations if self._has_confirmations else {}
            aliases = self._aliases if self._is_site(learner) else ()
            self._emit(masks.AskForShares(task, self._contributors, confirmations, aliases))
        return should_ask

    def confirmed(self, task: TaskId, signature: bytes) -> None:
        if not self._has_confirmations and task in self.masked.commit.tasks:
            self._confirmations[self._positions[task.learner]] = signature

    def answered(self, task: TaskId, shares: Mapping[int, bytes]) -> None:
        if self._unmasking is None or task not in self.masked.commit.tasks:
            return
        try:
            self._unmasking.add(self._positions[task.learner], shares)
        except SecureAggregationError:
            return  # as if it had not answered
        self._awaited.discard(task.learner)

    def failed(self, task: TaskId) -> None:
        """Stop waiting for the shares of a contributor that has reported a failure of this task."""
        if task.learner in self._awaited and task in self.masked.commit.tasks:
            self._awaited.remove(task.learner)
            self._unable.add(task.learner)

    def next_step(self, now: float) -> m.CommitRound | None:
        """Return the command that commits the round, once enough contributors have answered.

        Returns None while it has to wait, and after it has set `failure`.
        """
        if self._unmasking is None:
            return None
        if not self._has_confirmations:
            self._pass_confirmations(now)
        elif self._unmasking.complete:
            if not self._is_settled(self._awaited, now):
                return None
            return replace(self.masked.commit, before_finish=masks.RemoveMasks(self.masked, self._unmasking))

        if now >= self._deadline or not self._awaited:
            missing = ", ".join(by_number(self._awaited | self._unable))
            self.failure = f"too few of its {len(self._contributors)} contributors answered; missing: {missing}"
        return None

    def _pass_confirmations(self, now: float) -> None:
        """Ask for shares, once enough contributors have signed the list of contributors."""
        missing = {learner for learner in self._awaited if self._positions[learner] not in self._confirmations}
        enough = len(self._confirmations) >= self.masked.roster.graph.threshold
        if not enough or not self._is_settled(missing, now):
            return
        self._has_confirmations = True
        self._enough_since = None

        # The attestation that came with an update stands in for a missing confirmation.
        for task, report in self.masked.reports.items():
            if report.attestation:
                self._confirmations.setdefault(self._positions[task.learner], report.attestation)

        for learner in self._positions:
            self.appeared(learner)

    def _is_settled(self, missing: Set[str], now: float) -> bool:
        """Return whether to stop waiting for the `missing` learners: none is connected, or SPARE_SECONDS have passed.

        It is only called once enough others have answered. The first such call starts the time.
        """
        if self._enough_since is None:
            self._enough_since = now
        still_connected = missing & self._ready.keys()
        return not still_connected or now >= self._enough_since + SPARE_SECONDS
