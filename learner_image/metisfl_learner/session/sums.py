"""A learner's Sums call: answers the questions for the statistics or the analyses, until these are known."""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl_learner.connection.client import SumStream
from metisfl_learner.exits import ExitCode, FatalError, FaultError, shareable_text
from metisfl_learner.privacy.protection import Protection
from metisfl_learner.tables.contribution import Contribution
from metisfl_learner.tasks.warnings import WarningSender
from metisfl_learner.user_code.worker import Worker

if TYPE_CHECKING:
    from metisfl_learner.privacy.analyses import AnalysesGate
    from metisfl_learner.privacy.questions import StatisticsGate

_COMPUTING = "computing statistics"


@dataclass(eq=False)
class SumsSession:
    """Answers the questions on one Sums stream. `contribution` is None for an evaluator, which only waits. `on_contact`
    is called for each message that arrives. Each reply includes any new `warnings`."""

    contribution: Contribution | None
    protection: Protection
    worker: Worker
    log: ContextLogger
    on_contact: Callable[[], None]
    gate: AnalysesGate | StatisticsGate
    warnings: WarningSender
    _question: str = ""
    _words: NDArray[np.uint32] = field(default_factory=lambda: np.zeros(0, np.uint32))
    _last_logged_wait: str = ""

    async def run(self, stream: SumStream, first: pb.SumMessage) -> pb.SumsEnd:
        """Send `first`, answer questions until the controller ends the call, and return its last message. Raises
        AioRpcError and StreamClosedError if the stream breaks."""
        await stream.send(first)
        while True:
            task = await stream.receive()
            if task.HasField("end"):
                return task.end
            self.on_contact()
            if not task.HasField("wait"):
                reply = await self._reply(task)
                self.on_contact()  # The time for computing does not count towards the limit for connecting.
                if task.HasField("following") and (prepared := self.protection.prepare_sum(task.following)):
                    reply.following.CopyFrom(prepared)
                await stream.send(self.warnings.attach(reply))
            elif task.wait != self._last_logged_wait:
                self._last_logged_wait = task.wait
                self.log.info("%s", task.wait)

    async def _reply(self, task: pb.SumTask) -> pb.SumMessage:
        """Return the reply to a task: the next step of the key exchange, the protected answer, or a failure."""
        try:
            if task.HasField("question"):
                await self._compute(task.question)
                step = self.protection.begin(task.task_id)
                if task.HasField("shares"):
                    shares = pb.MaskingStep(shares=task.shares)
                    step = self.protection.respond(pb.Task(task_id=task.task_id, masking=shares))
            else:
                step = self.protection.respond(pb.Task(task_id=task.task_id, masking=task.masking))
            if step is not None:
                return pb.SumMessage(task_id=task.task_id, masking=step.masking)

            # No further step is needed, so the answer can be sent.
            words = self.protection.protect_sum(task.task_id, self._question, self._words)
            attestation = self.protection.attest_sum(task.task_id)
            return pb.SumMessage(task_id=task.task_id, values=words.tobytes(), attestation=attestation)
        except FaultError as error:
            raise FatalError(ExitCode.FAULT, str(error)) from error
        except ValueError as error:
            self.log.warning("no answer to the query: %s", error)
            # This never includes the cells that an error of a table quotes.
            text = shareable_text(error, share_text=True)
            return pb.SumMessage(task_id=task.task_id, failure=text[:MAX_ERROR_CHARACTERS])

    async def _compute(self, question: str) -> None:
        """Compute the answer to a question and keep it in `_words`, unless it is the same as the last question."""
        if (contribution := self.contribution) is None:
            # An evaluator has no masks, and the controller decides who is one. It must therefore never send sums.
            raise ValueError("this learner has joined as an evaluator, and sends no statistics")
        if question != self._question:
            if (rows := contribution.rows) is None:
                rows = await self.worker.run(contribution.count_rows, _COMPUTING)
            self._words = await self.worker.run(partial(self._answer, contribution, question, rows), _COMPUTING)
            self._question = question

    def _answer(self, contribution: Contribution, question: str, rows: int) -> NDArray[np.uint32]:
        """Compute the answer, pass it through the gate, and return it as 32-bit words.

        All of this is one call in the learner's thread, because each change of threads takes as long as a small answer.
        """
        self.gate.begin_answer(question, rows)
        return self.gate.release_answer(question, contribution.answer(question)).words()
