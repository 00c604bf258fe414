"""What workers are asked to do, and their answers.

A job has everything that its result depends on, including the client's state. So any worker can do it, and the job of a
lost worker can be repeated.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from metisfl.federation.partitions import PartitionPlan
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import Federation
from metisfl.wire.layout import Buffer
from metisfl_learner.layout_flags import LayoutFlags
from metisfl_learner.learner import Weights
from metisfl_learner.tasks.steps import PaidTraining
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.checks import Description
from metisfl_simulation.workers.gpu_memory import Footprint

State = Mapping[str, bytes]
"""The files of a client's state directory, by relative path."""


@dataclass(frozen=True)
class Setup:
    """The settings that are the same for all jobs of a simulation."""

    federation: Federation
    uid: str
    partitions: PartitionPlan
    frozen_file: Path
    """The federation's frozen tensors, for learners that have others."""

    stable_split: bool = True
    """False if the simulation continues one of an earlier release, which held out rows by their position."""

    layout_flags: LayoutFlags | None = None
    """The flags with which learners fit the stored model. It is None if the simulation has no history yet."""


@dataclass(frozen=True, eq=False)
class Version:
    """A model version as learners receive it. Workers keep the last one, so it is not sent with every job."""

    received: ReceivedModel


@dataclass(frozen=True)
class Count:
    """A job that answers a question about the statistics of a client's table."""

    learner: str
    question: str
    state: State


@dataclass(frozen=True)
class Counted:
    """The answer to `Count`: the words of the client's summands, and its state after paying for any noise."""

    words: bytes
    state: State
    warnings: Sequence[pb.LearnerWarning]


@dataclass(frozen=True)
class Introduce:
    """A job that creates the first learner and describes it. `trains` is False in a simulation without training."""

    learner: str
    trains: bool


@dataclass(frozen=True)
class Introduction:
    """The answer to `Introduce`: what the first learner tells the controller, and how it behaves."""

    description: Description
    framework: str
    capabilities: Sequence[pb.Capability.ValueType]
    evaluator_needs_own_process: bool = False
    repeatable: bool = True
    """Whether a new instance trains like one that is kept."""

    uses_gpu: bool = False
    footprint: Footprint | None = None
    """The memory that the worker has needed to train on a GPU."""

    needs_initial_model: bool = False

    initial_weights: Weights | None = None
    """The weights of the first instance in a process, as in a run. Later instances have others if the user's module
    seeds a generator when it is imported, or keeps the model in a global variable."""


@dataclass(frozen=True)
class Measure:
    """A job that finds the numbers of training and held-out examples of these learners."""

    learners: Sequence[str]
    expected: Description


@dataclass(frozen=True)
class Measurements:
    """The answer to `Measure`."""

    sizes: Sequence[tuple[int, int]]
    silent: Sequence[bool]
    """For each learner, whether it would have nothing to report in an evaluation, and nothing to store: it has no
    held-out examples, and creating it has caused no warning and has written no file."""

    batches: Sequence[int]
    """For each learner, the number of batches of a trial training, or 0 if it follows from the learner's size."""

    setup_seconds: float = 0.0


@dataclass(frozen=True)
class Execute:
    """A job that runs one of the controller's tasks for a client.

    If `train` is False, a training task stops after its evaluation and its privacy charge, and a later job trains.
    """

    learner: str
    task: pb.Task
    state: State
    evaluate: bool
    train: bool
    charge: PaidTraining | None = None
    initial_weights: Weights | None = None
    failures: int = 0
    """The number of tasks in a row that the client has failed."""


@dataclass(frozen=True)
class Upload:
    header: pb.UploadHeader
    sections: Sequence[Buffer]
    is_sound: bool = False
    """Whether the worker has found all values of the sections to be finite."""


@dataclass
class Executed:
    """The answer to `Execute`."""

    state: State = field(default_factory=dict)
    state_if_accepted: State | None = None
    """The client's state once the controller has accepted the update. It is None if acceptance changes nothing."""

    evaluation: pb.Evaluation | None = None
    uploads: Sequence[Upload] = ()
    """The uploads to send, in order: the frozen tensors of an initial model, if there are any, and then the result."""

    charge: PaidTraining | None = None
    failure: str = ""
    failures: int = 0
    fatal: str = ""
    """Why the learner's process would end after this task."""
    budget_spent: bool = False
    warnings: Sequence[pb.LearnerWarning] = ()
    setup_seconds: float = 0.0
    training_seconds: float = 0.0


@dataclass(frozen=True)
class Fatal:
    """The answer to any job if a learner cannot be created, or ends its worker."""

    message: str


@dataclass(frozen=True)
class Several:
    """A job that runs these jobs in order. The first always runs, and no further one begins after `seconds`."""

    jobs: Sequence[Job]
    seconds: float
    statistics: str = ""
    """The statistics of the federation's table as JSON, unless the worker has them already."""

    shares_gpu: bool = False
    """Whether other workers use the same GPU. A job that runs out of its memory then gets no answer."""


@dataclass(frozen=True)
class Answers:
    """The answers to those jobs of `Several` that were done, and the time that they took together."""

    answers: Sequence[Answer]
    seconds: float
    out_of_memory: bool = False
    """Whether the next job has run out of the memory of a shared GPU. The worker must then be replaced."""


Job = Count | Introduce | Measure | Execute | Several
Answer = Counted | Introduction | Measurements | Executed | Fatal | Answers
