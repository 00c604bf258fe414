"""What a task receives, and what it produces."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl.wire.sections import CONTROL_SECTION, MODEL_SECTION, Sections
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl_learner.updates.encoder import Content
from metisfl_learner.updates.share import NoisyGradients


@dataclass(frozen=True)
class ReceivedModel:
    """A downloaded version, decoded: a flat buffer with the layout, and the control section if there is one."""

    model: Buffer
    control: Buffer | None = None

    @classmethod
    def decoded(
        cls, sections: Sections, contents: Sequence[Buffer], allocate: Callable[[int], Buffer] = aligned_zeros
    ) -> ReceivedModel:
        """Decode the contents of a download's sections. With codec Float32, the result is in the same memory.
        Otherwise, `allocate` provides its buffer."""
        parts = {}
        for (name, encoding), content in zip(sections.encodings, contents, strict=True):
            into = None if encoding.codec.lossless else allocate(encoding.layout.nbytes)
            parts[name] = encoding.decode(content, into)
        return cls(parts[MODEL_SECTION], parts.get(CONTROL_SECTION))

    @property
    def variate(self) -> Buffer:
        """The control section, in a federation that uses control variates."""
        assert self.control is not None
        return self.control


@dataclass(frozen=True)
class Trained:
    """The outcome of a training before it is encoded. `model`: a flat buffer with the layout."""

    model: Buffer
    report: pb.TrainingReport
    share: NoisyGradients | None = None


@dataclass(frozen=True)
class Result:
    """The result of an INITIALISE, TRAIN or MERGE task. Its content never changes, however often it is sent."""

    task_id: str
    base_version: int
    produces: int
    """The model version that this result becomes a part of. Once that exists, the result is no longer needed."""

    content: Content
    report: pb.TrainingReport
    frozen: Content | None = None
    """For an initial model: the tensors that never change."""
    unsent: UnsentTensors = ALL_SENT
    """For an initial model: the description of the tensors that are not sent in each round."""
    trained_from: tuple[str | float, ...] = ()
    """The model and the settings of the training, as far as the protection lets learners compare them."""
    merged: bool = False
    """Whether the result is the mean of a round's updates."""
    encrypted: bool = False
    share: NoisyGradients | None = None
    """With shared noise, the noisy gradients that are masked and sent.

    `content` then has the same step as an ordinary update, which only simulations use.
    """

    @property
    def initial(self) -> bool:
        """Whether this is an initial model, and not the result of training."""
        return self.produces == 0

    def can_continue_as(self, task: pb.Task) -> bool:
        """Return whether another task may use this result. A share of the noise belongs to one step and to one sum."""
        return self.share is None or (not self.share.is_masked and self.share.step.message() == task.privacy.shared)

    def header(self, content: Content, lease_id: str = "", *, granted: bool = False) -> pb.UploadHeader:
        """Return the header for uploading `content`, which belongs to this result. `granted` says that the task has
        already granted the upload."""
        return pb.UploadHeader(
            lease_id=lease_id,
            task_id=self.task_id,
            kind=content.kind,
            base_version=self.base_version,
            sections=content.sections.announce(),
            report=self.report,
            unsent=self.unsent.to_proto() if self.unsent else None,
            granted=granted,
        )
