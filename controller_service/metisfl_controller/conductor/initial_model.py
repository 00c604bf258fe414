"""Adopts the initial model as version 0: a learner's upload, or the model that `spec.initialModel` names."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import BinaryIO

from metisfl.faults import Fault, Stop, check
from metisfl.spec import FederationSpec
from metisfl.tables.preparation import later_training, splits_copies_otherwise
from metisfl.wire.model_files import preparation_in
from metisfl.wire.tensor_files import read_header
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.output.delivery import Delivery
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.parts.stored_warnings import StoredWarnings
from metisfl_controller.state.registry import Learner
from metisfl_controller.transfers.given_model import GivenModelError, is_from_a_federation


@dataclass(eq=False, kw_only=True)
class InitialModelAdoption:
    """Commits version 0, and reports the result as an event of the state machine."""

    open_given: Callable[[], Awaitable[list[BinaryIO]]] | None
    """Opens the files that the spec names, or raises GivenModelError. None if a learner creates the model."""
    specs: Specs
    versions: Versions
    model_format: ModelFormat
    warnings: StoredWarnings
    connections: Connections
    privacy: PrivacyAccount
    delivery: Delivery
    background: Background
    given: asyncio.Task[list[BinaryIO] | None] | None = field(default=None, init=False)
    """The task that fetches the files. Its result is None if they cannot be loaded."""

    def start_fetching(self) -> None:
        """Begin to fetch the model that the spec names, if it names one."""
        if self.open_given is not None:
            self.given = self.background.start_cancellable(self._fetch(self.open_given()))

    async def adopt_upload(self, task: TaskId) -> None:
        """Commit the model that a learner has uploaded for this task."""
        self.connections.take_input_names(task.learner)
        self._report(await self.versions.adopt(task))

    async def adopt_given(self, learner: Learner) -> None:
        """Commit the model that the spec names, with the layout of this learner's model."""
        assert learner.layout is not None
        assert self.given is not None
        ties = learner.unsent.ties
        layout, unsent = learner.unsent.agreed(learner.layout, without_ties=True)
        self.connections.take_input_names(learner.id)

        files = await self.given
        if files is None:
            return
        with ExitStack() as opened:
            for file in files:
                opened.enter_context(file)
            spec = self.specs.in_effect()
            if stop := _stop_for_split(spec, files[0]):
                self._report(m.InitialModelUnusable(stop.message, stop.fault))
                return
            if is_from_a_federation(spec.initial_model, files[0]):
                self.privacy.cannot_know("spec.initialModel comes from another federation, whose ε is not included")
                await self.warnings.save()
            self._report(await self.versions.adopt_given(files, layout, unsent, ties))

    async def _fetch(self, opening: Awaitable[list[BinaryIO]]) -> list[BinaryIO] | None:
        """Return the opened files. If they cannot be loaded, tell the state machine and return None."""
        try:
            return await opening
        except GivenModelError as error:
            self.connections.handle(m.InitialModelUnusable(f"the initial model cannot be loaded: {error}"))
            return None

    def _report(self, result: m.Event) -> None:
        """Tell the state machine whether version 0 was committed, after refusing the learners with another model."""
        if self.model_format.layout is not None:
            self.connections.refuse_other_models()
        self.connections.handle(result)
        self.delivery.notify()


def _stop_for_split(spec: FederationSpec, file: BinaryIO) -> Stop | None:
    """Return the stop if the spec holds out rows on which the model in `file` may have been trained."""
    if spec.table is None:
        return None
    with suppress(ValueError, TypeError):  # A broken file is reported when the model is read.
        trained = preparation_in(read_header(file).metadata or {})
        if date := later_training(trained, spec.table):
            problem = (
                f"the initial model was trained on rows before {date}, and some of that period is now held out, so the "
                f"metrics would be too good. Set table.time.heldOutFrom to {date} or later, or remove initialModel"
            )
            return check(Fault.DATE_MOVED_BACK, problem, spec.accept)
        if splits_copies_otherwise(trained, spec):
            was, repair = ("without", "without it") if spec.table.copies_together else ("with", "that sets it to true")
            problem = (
                f"the initial model was trained {was} table.copiesTogether, so rows that have trained it may now be "
                f"held out, and the metrics would be too good. Create a federation {repair}"
            )
            return check(Fault.HELD_OUT_EXAMPLES_TRAINED, problem, spec.accept)
    return None
