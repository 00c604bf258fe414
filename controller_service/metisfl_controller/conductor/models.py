"""The parts that take a model from the learners' uploads to a served version."""

from dataclasses import dataclass

from metisfl.wire.layout import Layout
from metisfl_controller.conductor.compilation import Compilation
from metisfl_controller.conductor.initial_model import InitialModelAdoption
from metisfl_controller.conductor.summation.base import Summation
from metisfl_controller.conductor.versions.upload_validation import UploadValidator
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.conductor.volume import VolumeCheck
from metisfl_controller.rounds import messages as m
from metisfl_controller.state.registry import Learner
from metisfl_controller.transfers.frozen import FrozenUploads
from metisfl_controller.transfers.uploads import Uploads


@dataclass(frozen=True, eq=False, kw_only=True)
class Models:
    """Groups the parts that handle models, and starts and closes them."""

    # An update passes through these parts, in this order.
    uploads: Uploads
    """Receives uploads into memory or files."""
    validator: UploadValidator
    """Checks complete uploads, and reports them as events."""
    summation: Summation
    """Takes the additional steps that masks, encryption or noise need."""
    versions: Versions
    """Adds up the updates of a round, commits the result as a version, and serves it."""

    # These are needed before the first round.
    volume: VolumeCheck
    compilation: Compilation
    frozen: FrozenUploads
    initial_model: InitialModelAdoption
    resumed_sum: m.SummationEvent | None
    """The last step that an earlier controller took with the sum of an uncommitted round, such as storing it."""

    async def start(self) -> None:
        """Check the room on the volume, and wait for the engine. Raises StateError."""
        await self.volume.start()
        await self.compilation.wait_for_engine()

    async def resume(self, layout: Layout) -> None:
        """Serve the newest version of an earlier controller, and load its uncommitted sum. Raises StateError."""
        await self.compilation.compile_for(layout)
        await self.versions.resume()
        if self.resumed_sum is not None:
            await self.summation.resume(self.resumed_sum)

    async def adopt_given(self, learner: Learner) -> None:
        """Commit the model that the spec names as version 0, with the layout of this learner's model."""
        await self.volume.check_model_of(learner)
        await self.initial_model.adopt_given(learner)

    async def close(self, seconds: float) -> None:
        """Wait up to `seconds` for the updates that are being stored, then release threads and files."""
        if self.versions.update_writer is not None:
            await self.versions.update_writer.close(seconds)
        self.versions.engine.close()
        self.uploads.close()
        self.frozen.drop()
