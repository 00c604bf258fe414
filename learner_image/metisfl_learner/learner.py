"""The base class for learners, `Learner`, and the types of its arguments and results.

Arrays are NumPy arrays, whatever framework the learner uses. A model is a mapping from tensor names to arrays. All
learners of a federation must have the same names, dtypes and shapes in the same order.
"""

import threading
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial
from itertools import islice
from os import PathLike
from os.path import normpath
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, ClassVar

import numpy as np
from numpy.typing import NDArray

from metisfl.differential_privacy.randomness import PrivateRng
from metisfl.faults import Fault
from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.tables.threads import limit_threads
from metisfl.user_code.script_command import CANCEL_SECONDS
from metisfl_learner.context.devices import Placement, automatic_device
from metisfl_learner.context.held_out import HeldOutRows
from metisfl_learner.context.parameters import unobserved, with_prefix
from metisfl_learner.context.pending_writes import PendingWrites
from metisfl_learner.context.persons import PersonIds
from metisfl_learner.context.reporter import Reporter
from metisfl_learner.context.row_tally import RowTally
from metisfl_learner.context.sources import SourcePartitions
from metisfl_learner.context.timeline import Timeline
from metisfl_learner.context.usage import Usage
from metisfl_learner.exits import FaultError
from metisfl_learner.model_statistics import ModelStatistics
from metisfl_learner.prediction import Predictor, TrainedModel
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.tables.access import TableAccess, TablePartition
from metisfl_learner.tables.splitting import EVALUATE_ON, Share
from metisfl_learner.warnings.lost_state import StateWarnings
from metisfl_learner.warnings.pending_warnings import PendingWarnings
from metisfl_reader.options import PREFIX, FileOptions

if TYPE_CHECKING:
    from metisfl_learner.tables.table import Table

Array = NDArray[Any]
Weights = Mapping[str, Array]
"""Tensor names to arrays. Supported dtypes: float16/32/64, bfloat16 (of ml_dtypes), int8/16/32/64, uint8, bool."""


class TaskCancelled(BaseException):
    """Raised in your code when the controller no longer needs the task's result. Do not catch this exception.

    It does not derive from Exception, so that `except Exception` in a learner's code does not catch it.

    If your `train` or `evaluate` has not returned 20 seconds after its task was cancelled, the learner logs a stack
    trace, and the federation continues without this learner. If the method has still not returned after half an hour
    (the learner parameter `cancelSeconds`), the process exits with status 7. A task that had already run for longer
    than `cancelSeconds` gets more time: a task that is cancelled after two hours, for example, gets another two hours.
    Unless you set `cancelSeconds`, the method also gets three times as long as its longest earlier call, or a day if
    no call has finished yet.

    If your code hangs while it holds Python's global interpreter lock, the learner can neither send heartbeats to the
    controller nor exit by itself. The process then has to be killed.
    """


class Capability(StrEnum):
    """Optional training features that a learner's code can support, and that a Federation's settings may require. List
    the features that your learner supports in `Learner.supports`."""

    PROXIMAL_TERM = "ProximalTerm"
    """The learner can train with `TrainingTask.proximal_mu`."""

    CONTROL_VARIATES = "ControlVariates"
    """The learner can train with `TrainingTask.correction`."""

    PRIVATE_TRAINING = "PrivateTraining"
    """The learner can train with `TrainingTask.privacy`."""

    SHARED_NOISE = "SharedNoise"
    """The learner can train with `TrainingTask.privacy` when `privacy.is_shared` is true."""


class ParameterError(ValueError):
    """Raised if a learner parameter (an entry of `LearnerContext.parameters`) has an invalid value."""


@dataclass(frozen=True)
class PartitionPlace:
    """Identifies this learner's part of the data set. There are `count` partitions, and `index` is between 0 and
    `count` - 1.

    A site that was added with data of its own may have no part of the common data set. Its `context.partition` then has
    an `index` of its own and the `count` 0, so that code which divides data by it fails.
    """

    index: int
    count: int


@dataclass
class Layouts:
    """Records how runs that release 0.3 has stored declare an adapter's model. See `LearnerContext.earlier_layout`."""

    differ: bool = False
    """Whether release 0.3 declares the model's tensors differently."""


@dataclass(frozen=True)
class LearnerContext:
    """The object that is passed to a learner's constructor. It holds the learner's name, its settings and the index of
    its data partition."""

    learner_id: str
    federation: str
    parameters: Mapping[str, str]
    """The learner parameters: `spec.learner.parameters`, merged with the `parameters` of the learner's group, which
    take precedence."""

    partition: PartitionPlace
    state_dir: Path | None
    """The state directory, a folder whose files survive a restart of the process. It is None if the learner has no such
    folder."""

    logger: ContextLogger
    evaluator: bool = False
    """True if the learner only evaluates, on the whole data set. Such a learner needs no training data."""

    federation_uid: str = ""
    """Distinguishes this federation from others with the same name."""

    state: dict[str, Any] = field(default_factory=dict, repr=False, compare=False, kw_only=True)
    """Numbers and NumPy arrays that your code keeps from round to round, such as FedDyn's correction. They never leave
    the site. Entries that the constructor sets are the values before the first training. What `train` changes is
    stored, and rolled back if the training fails or its round is repeated. Changes in `evaluate` are not kept. The
    entries are replaced before each of these calls, so look them up there. Numbers return as arrays with shape ()."""

    private_training: bool = field(default=False, kw_only=True)
    """Whether the learner must train with differential privacy: see `TrainingTask.privacy`."""

    learners_add_noise: bool = field(default=False, kw_only=True)
    """Like `private_training`, but also true at an evaluator, which must build the same model as the learners."""

    shared_noise: bool = field(default=False, kw_only=True)
    """Whether each learner adds only a share of the noise for differential privacy: see `PrivateTraining.submit`."""

    protects_updates: bool = field(default=False, kw_only=True)
    """Whether masks, encryption or noise protect this learner's updates from the controller. They do not protect the
    sums of pooled metrics, unless `masks_metrics` is set or the learner is at an external site."""

    has_sites: bool = field(default=False, kw_only=True)
    """Whether the federation has external sites. These send the counts behind pooled metrics only in a masked total,
    unless they permit more."""

    masks_metrics: bool = field(default=False, kw_only=True)
    """Whether the controller learns only totals of this learner's metrics and those of other learners."""

    private_metrics: bool = field(default=False, kw_only=True)
    """Whether noise is added to the metrics for differential privacy. `evaluate` must then return the sums of
    `PooledMetrics(["predictions"])`."""

    fixed_seeds: bool = field(default=False, kw_only=True)
    """If true, adapters seed the global random generators from the round and the partition, so that training is
    reproducible. The seeds are then not secret, because the controller knows the round and the partition. If false, the
    operating system seeds the generators."""

    seed: int | None = field(default=None, kw_only=True)
    """The value of `training.seed`, for random generators of your own, such as JAX's keys. The global generators are
    seeded with it before the learner's constructor runs. It is None if `training.seed` is not set, or if `fixed_seeds`
    is false."""

    all_trainable: bool = field(default=False, kw_only=True)
    """True if the federation's model has no `not_trainable` tensors, or if there is no model yet and `plain_mean` is
    set."""

    wrapped_name: str = field(default="", kw_only=True)
    """torch.compile and DataParallel add prefixes to the names of tensors. If the tensor names of the global model have
    such a prefix, this attribute holds one of those names as an example."""

    frozen_scales: bool = field(default=True, kw_only=True)
    """Whether the scales of quantised weights count as frozen tensors. This is false if the federation's stored model
    has them as buffers."""

    widens_16_bits: bool = field(default=True, kw_only=True)
    """Whether adapters convert trainable 16-bit parameters to float32. This is false if the federation's stored model
    has such tensors, or if its controller is of release 0.11.0 or earlier."""

    earlier_layout: bool = field(default=False, kw_only=True)
    """If true, an adapter must declare its tensors as in a model that release 0.3 has stored, which recognised
    parameters by their names. It is set if the controller has refused the adapter's declaration, and `layouts` shows
    that the two declarations differ."""

    layouts: Layouts = field(default_factory=Layouts, repr=False, compare=False, kw_only=True)

    plain_mean: bool = field(default=False, kw_only=True)
    """True if every version of the global model is a plain mean of the learners' models. `not_trainable` then has no
    effect on the global model."""

    warnings: PendingWarnings = field(default_factory=PendingWarnings, repr=False, compare=False, kw_only=True)
    timeline: Timeline = field(default_factory=Timeline, repr=False, compare=False, kw_only=True)
    state_warnings: StateWarnings = field(default_factory=StateWarnings, repr=False, compare=False, kw_only=True)
    pending_writes: PendingWrites | None = field(default=None, repr=False, compare=False, kw_only=True)
    placement: Placement = field(default_factory=Placement, repr=False, compare=False, kw_only=True)
    tables: TableAccess = field(default_factory=TableAccess, repr=False, compare=False, kw_only=True)
    sources: SourcePartitions = field(default_factory=SourcePartitions, repr=False, compare=False, kw_only=True)
    held_out_rows: HeldOutRows = field(default_factory=HeldOutRows, kw_only=True, repr=False, compare=False)
    person_ids: PersonIds = field(default_factory=PersonIds, repr=False, compare=False, kw_only=True)
    reporter: Reporter = field(default_factory=Reporter, repr=False, compare=False, kw_only=True)
    row_tally: RowTally = field(default_factory=RowTally, repr=False, compare=False, kw_only=True)
    ignored_settings: dict[str, str] = field(default_factory=dict, repr=False, compare=False, kw_only=True)
    # A simulation passes these on to the client's next instance, so that it need not compute them again.
    kept_features: dict[tuple[str, int], Any] = field(default_factory=dict, repr=False, compare=False, kw_only=True)
    kept_trials: dict[object, Any] | None = field(default=None, repr=False, compare=False, kw_only=True)

    @property
    def values(self) -> Mapping[str, Any]:
        """The read-only arrays, numbers and texts that your own aggregation rule has given this learner for the current
        training or evaluation (`Aggregation.instruct`). They are empty in the constructor, and with other rules."""
        return self.timeline.values or {}

    def partition_of(self, source: Any) -> PartitionPlace:
        """Return this learner's partition of `source`, among the learners that were given the same source.

        `source` is the path that a learner parameter names, such as `parameters["data"]`, or a path inside that folder.
        Any other value, such as a DataFrame, counts as the parameter `data`. If no other learner was given the source,
        the result is partition 0 of 1, and the learner should use all of the data. That is always the case at an
        external site. In a cluster, equal paths on different volumes are different sources, and a path that no
        parameter names is divided among the learners that mount its volume.

        `partition`, in contrast, numbers all learners of the federation, whatever data they have.
        """
        name, place = self._place_in(source)
        path = source if isinstance(source, str | PathLike) else unobserved(self.parameters).get(name)
        if place.count > 1 and path:
            self.sources.fingerprints.add_path(name, path)
        return place

    def is_trained_on(self, path: str | PathLike[str]) -> bool:
        """Return whether other learners may train on the file or folder that an evaluator's parameter names.

        If this is False, the evaluator can use all of the data, and not only a held-out part. It is True whenever the
        spec does not give the answer, and if the site's policy requires differential privacy.
        """
        splitting = self.tables.splitting
        return splitting.held_out_only or splitting.trained_on.get(normpath(path), True)

    def _place_in(self, source: Any) -> tuple[str, PartitionPlace]:
        """Return the name of a source, and this learner's partition of it."""
        planned = (self.partition.index, self.partition.count)
        names = self.sources.names_of(source, self.parameters, planned)
        # Of several paths, the learner's data is the one that the fewest learners share.
        name = min(names, key=lambda parameter: self.sources.place(parameter, planned)[1])
        if doubt := self.sources.doubt(name):
            self.warn("ExamplesRepeated", doubt, harmless=True)
        place = PartitionPlace(*self.sources.place(name, planned))
        self.row_tally.partitions.add(place.count)
        return name, place

    def table(
        self,
        source: Any,
        *,
        held_out: float | None = None,
        fold: tuple[int, int] | None = None,
        divide: bool = False,
        **options: Any,
    ) -> Table:
        """Read the table `source`, and prepare the columns that `spec.table` declares as the inputs and targets of a
        model (docs/tables/columns.md).

        - `source`: the path of a file in a supported format, such as CSV, Excel or Parquet, or a pandas DataFrame.
        - `held_out`: the fraction of the rows that are held out for evaluation, in `Table.test`. The default is 0.2.
          Whether a row is held out does not change when you add, edit or remove other rows. An evaluator (a learner
          that only evaluates) gets all rows in `Table.test` if it has a data file of its own
          (docs/tables/columns.md). With `table.time`, its date decides instead, and the fraction applies only to
          persons. Later rows are then never trained on, and earlier ones never held out, also with 0 or 1.
        - `fold`: an alternative to `held_out`. The pair (k, n) divides the rows into n folds, and holds out fold k,
          counted from 0.
        - `divide`: pass True to divide the table among the learners that were given the same `source` (see
          `partition_of`). Each of them keeps about an equal share of the rows, and a learner with a file of its own
          keeps all rows. Identical rows go to the same learner, and so do all rows of one person if `table.person`
          names a column that identifies persons.
        - `options`: settings for parsing the file, such as `decimal=","` or `columns={"chol": {"missing": [0]}}`. The
          second example treats 0 in the column "chol" as a missing value. The corresponding learner parameters in the
          Federation, here `table.decimal` and `table.missing.chol`, take precedence over `options`.

        Call this method in your learner's constructor. Preparing the columns can require statistics over all sites,
        such as the means for scaling. If these statistics are not known yet, the method interrupts the constructor with
        an exception, and the constructor is called again later. So read the table before you do any other work, and do
        not catch BaseException.

        A large table is read in up to four threads. To use fewer threads, set the learner parameter `threads`. If that
        parameter is not set, the environment variable OMP_NUM_THREADS limits the number of threads.

        An evaluator is a learner that only evaluates. To choose the rows on which it evaluates, set its learner
        parameter `table.evaluateOn` to `all` or `heldOut`. Without that parameter, the first matching rule applies:

        - If you pass `fold`, the evaluator uses the rows of that fold.
        - If the evaluator has a file of its own, it uses all rows. A file counts as its own if the path `source`
          appears in the `parameters` of the evaluator's learner group, and of no group that trains.
        - If the evaluator reads the same file as a group that trains, it uses the held-out rows.
        - Otherwise, the evaluator cannot tell whether other learners train on its rows, and its log says which rows
          it uses. If `source` is a path that the site passed with `metisfl join -p`, the evaluator uses all
          rows. For any other `source`, such as a DataFrame, it uses the held-out rows.

        If a site's policy requires differential privacy, an evaluator at that site uses only the held-out rows, unless
        the site itself sets `table.evaluateOn=all`.

        Raises ValueError if the table does not match `spec.table`. The message names the row and the column.
        """
        limit_threads(self.threads if "threads" in self.parameters else None)
        table_parameters = with_prefix(self.parameters, PREFIX)
        evaluate_on = table_parameters.pop(EVALUATE_ON, None)
        file_options = FileOptions(**options).overridden_by(table_parameters)
        partition = None
        if divide:
            name, place = self._place_in(source)
            partition = TablePartition(place.index, place.count, partial(self.sources.fingerprints.add_rows, name))
        share = Share.of(held_out, fold)

        table = self.tables.read(source, share, file_options, evaluate_on, self.logger, self.warn_or_stop, partition)
        self.person_ids.note_table(table)
        self.held_out_rows.note_table(table)
        return table

    def set_persons(self, train: Any, test: Any = None) -> None:
        """Declare which person each example belongs to, so that differential privacy can protect all examples of a
        person together (`unit: Person`). The intervals of the result's metrics are then by person too.

        `train` lists a person id (a number or a string) for each training example, in the order of the examples. For
        example, `train=[7, 7, 9]` says that the first two examples belong to the same person. `test` lists the ids for
        the held-out examples. No id may be in both `train` and `test`. The ids stay at the site. Call this method in
        your learner's constructor. You can omit the call if `spec.table.person` names the column with the ids, and you
        pass `table.train` and `table.test` unchanged to an adapter such as `TorchLearner`.
        """
        self.person_ids.declare(train, test)
        self.held_out_rows.declare(test)

    def report(self, fraction: float | None = None) -> None:
        """Report that a long `evaluate`, or any other method that runs in a task, is advancing. Pass the finished
        fraction from 0 to 1 if you know it. With a site's policy or differential privacy, the fraction is not sent.
        Raises TaskCancelled if the result is not needed any more. Outside a task, this method does nothing."""
        if self.reporter.cancelled:
            raise TaskCancelled
        self.reporter.record(fraction)

    def warn(self, reason: str, message: str, *, private: str = "", harmless: bool = False) -> None:
        """Report a problem that does not stop the learner. The warning appears in the learner's log and in the
        federation's list of warnings.

        - `reason`: a fixed name in CamelCase, such as "RowsDropped". The method raises ValueError if `reason` is not in
          this form.
        - `message`: what happened and what to do. A site outside the cluster sends this text to the controller only if
          it has joined with `--share-errors`.
        - `private`: additional text that is written to the learner's log, and is never sent. Put any values from the
          site's data or model updates in `private`, not in `message`.
        - `harmless`: pass True if the warning reveals nothing about the site's data: the values in the data must affect
          neither `message` nor whether the warning is reported. If the federation's statistics or metrics are
          differentially private, only harmless warnings are sent to the controller, and all others stay in the
          learner's log.
        """
        # File names can contain surrogates, which neither protobuf nor a log in UTF-8 accepts.
        message, private = (str(text).encode(errors="replace").decode() for text in (message, private))
        if self.warnings.add(reason, message, harmless=harmless):
            self.logger.warning("%s", f"{message} ({private})" if private else message)

    def stop_unless_accepted(self, reason: str, message: str, *, private: str = "") -> None:
        """Raise FaultError for the `metisfl.faults.Fault` of this name, or warn if it is accepted.

        The arguments are those of `warn`. In a private study, a fault that depends on the rows is only logged.
        """
        fault = Fault(reason)
        if self.warnings.stops(fault):
            raise FaultError(fault, message, private)
        self.warn(fault, message, private=private)

    def warn_or_stop(self, reason: str, message: str, *, private: str = "") -> None:
        """Report what a table's reader or a script's rank has found: stop if `reason` is a fault, and else warn."""
        report = self.stop_unless_accepted if reason in Fault else self.warn
        report(reason, message, private=private)

    def integer(self, name: str, default: int) -> int:
        """Return `parameters[name]` as an int, or `default` if that parameter is not set. Raises ParameterError if its
        value is not an integer."""
        text = self.parameters.get(name)
        try:
            return default if text is None else int(text)
        except ValueError:
            raise ParameterError(f"parameter {name} is '{text}'; it must be a whole number") from None

    def number(self, name: str, default: float) -> float:
        """Return `parameters[name]` as a float, or `default` if that parameter is not set. Raises ParameterError if its
        value is not a finite number."""
        text = self.parameters.get(name)
        try:
            value = default if text is None else float(text)
        except ValueError:
            raise ParameterError(f"parameter {name} is '{text}'; it must be a number") from None
        if not np.isfinite(value):
            raise ParameterError(f"parameter {name} is '{text}'; it must be finite")
        return value

    @property
    def threads(self) -> int:
        """Number of threads for numerical libraries: the value of the learner parameter `threads`, or 1 by default.

        The default is low because several learners often run on the same machine. If each used all cores, they would
        slow each other down.
        """
        threads = self.integer("threads", 1)
        if threads < 1:
            raise ParameterError(f"parameter threads is '{threads}'; it must be at least 1")
        return threads

    @property
    def device(self) -> str:
        """The device for PyTorch, such as "cpu" or "cuda:0". The learner parameter `device` sets it. The default is a
        GPU if PyTorch can use one."""
        return self.parameters.get("device") or automatic_device(self.partition.index)

    @property
    def cancel_seconds(self) -> float:
        """The minimum number of seconds that the learner process waits for `train` or `evaluate` to return after a task
        is cancelled, before the process exits. The learner parameter `cancelSeconds` sets it. The default is 1800."""
        seconds = self.number("cancelSeconds", CANCEL_SECONDS)
        if seconds <= 0:
            raise ParameterError(f"parameter cancelSeconds is '{seconds:g}'; it must be above 0")
        return seconds


class Progress:
    """The progress of a task, and whether it was cancelled. Shared by the learner's thread and the session."""

    def __init__(self) -> None:
        self._cancelled = threading.Event()
        self._has_advanced = False
        self._last_recorded = 0.0
        self._part = 0
        self._parts = 1
        self.fraction = 0.0
        self.deadline: float | None = None

    @property
    def cancelled(self) -> bool:
        return self._cancelled.is_set()

    def cancel(self) -> None:
        self._cancelled.set()

    def begin(self, part: int = 0, parts: int = 1) -> None:
        """Begin an activity, or one of its equally long `parts`. Later reports are fractions of that part."""
        self._part = part
        self._parts = parts
        self._last_recorded = 0.0
        self.fraction = part / parts

    def record(self, fraction: float | None, *, hidden: bool = False) -> None:
        """Record a report of the learner's code. A repeated fraction is no advance, and a `hidden` one is not sent."""
        if fraction is None:
            self.advance()
        elif (fraction := float(fraction)) != self._last_recorded:
            self._last_recorded = fraction
            self.advance()
            if not hidden:
                self.fraction = (self._part + min(max(0.0, fraction), 1.0)) / self._parts

    def advance(self) -> None:
        """Record that the work has advanced, even if `fraction` stays the same. The next heartbeat reports this."""
        self._has_advanced = True

    def take_advance(self) -> bool:
        """Return whether the work has advanced since the last call of this method."""
        if not self._has_advanced:
            return False
        self._has_advanced = False
        return True


@dataclass(frozen=True)
class TrainingTask:
    """The controller's request to train for one round, which is passed to `Learner.train`. It carries the settings of
    `spec.training`.

    If differential privacy protects persons (`unit: Person`), each batch from `batches` contains the row indices of a
    random sample of persons. Pass one gradient for each row to `privacy.noisy_mean`, in the order of the batch. If you
    clip the gradients yourself, call `privacy.units(batch)` to get the rows of each person. If your loop never groups
    the rows by person, it cannot have clipped each person's gradient, so the learner refuses to send the update.
    """

    round: int
    epochs: int
    """Number of passes over the training examples. If `steps` is set, this is the number of passes that those steps
    take, rounded up."""

    batch_size: int
    learning_rate: float
    seed: int
    """A random seed that is the same for all learners in a round, and different in each round and for each
    `training.seed`."""

    steps: int | None = None
    """Number of batches to train on, however many epochs that takes. If it is None, train for `epochs` epochs."""

    proximal_mu: float = 0.0
    """FedProx (Li et al. 2018, arXiv 1812.06127): add proximal_mu / 2 · |w − w_received|² to the loss, and so
    proximal_mu · (w − w_received) to its gradient. Above 0 only for learners with Capability.PROXIMAL_TERM."""

    correction: Mapping[str, Array] | None = None
    """SCAFFOLD's correction c − c_i, the global control variate minus this learner's (arXiv 1910.06378). After every
    step of the optimiser, subtract learning_rate · correction from the weights. Adding the correction to the gradient
    instead is equivalent with plain SGD, but diverges with momentum or Adam. Each trainable floating-point tensor has
    one float32 or float64 array of the same shape. Only set for learners with Capability.CONTROL_VARIATES."""

    progress: Progress = field(default_factory=Progress)

    privacy: PrivateTraining | None = field(default=None, kw_only=True)
    """With differential privacy: how to clip gradients and add noise. Only set for learners with
    Capability.PRIVATE_TRAINING."""

    privacy_plan: pb.PrivacyPlan | None = field(default=None, kw_only=True, repr=False)
    """The controller's plan for spending the privacy budget. An aggregator passes it on to its group of learners."""

    usage: Usage | None = field(default=None, kw_only=True, repr=False, compare=False)
    """Records which training rows each step uses, so that the learner can enforce the limits of the site's policy, such
    as `minBatchSize`. The method `batches` records its rows automatically."""

    max_rounds: int = field(default=0, kw_only=True)
    """`termination.maxRounds`, for example for a schedule."""

    explicit_settings: tuple[str, ...] = field(default=(), kw_only=True, repr=False)
    """The attributes, such as "epochs", that the Federation sets, even if only to their defaults."""

    uncertain_settings: tuple[str, ...] = field(default=(), kw_only=True, repr=False)
    """The attributes whose defaults Kubernetes fills in, if the federation runs in a cluster. The user may have chosen
    their values even if they are not among `explicit_settings`."""

    values: Mapping[str, Any] = field(default_factory=dict, kw_only=True, repr=False, compare=False)
    """The same as `LearnerContext.values`."""

    gradient_step: bool = field(default=False, kw_only=True, repr=False)
    """Whether the round is one of `training.gradientSteps`. It is only set for the `train` of TorchLearner."""

    @property
    def private_rng(self) -> PrivateRng:
        """A generator of random numbers that nobody can reproduce. Draw any noise that protects data from this
        generator."""
        return PrivateRng()

    @property
    def cancelled(self) -> bool:
        """True if the result is not needed any more."""
        return self.progress.cancelled

    @property
    def deadline(self) -> float | None:
        """The `time.monotonic` value by which `train` should return, so that the upload arrives in time. It is None if
        there is no limit. Unless `roundDeadlineSeconds` is set, a round that needs this learner waits longer."""
        return self.progress.deadline

    def report(self, fraction: float | None = None) -> None:
        """Report the progress of training as a fraction from 0 to 1. If the total is unknown, omit the fraction to
        report only that training advances. Raises TaskCancelled if the result is not needed any more."""
        if self.progress.cancelled:
            raise TaskCancelled
        self.progress.record(fraction)

    def batches(self, examples: int) -> Iterator[NDArray[np.int64]]:
        """Yield the row indices of each batch, for a data set with `examples` rows, until `steps` or all `epochs` are
        done. The rows are reshuffled for each epoch, and the last batch of an epoch may have fewer than `batch_size`
        rows. If the site's policy sets `minBatchSize` and the last batch is smaller than that, it is merged with the
        previous batch. Before each batch, the method calls `report`, which raises TaskCancelled if the task was
        cancelled.

        With differential privacy, each batch is a random sample, whose size varies and may be 0. With `unit: Person`,
        persons are sampled instead of rows, and a batch contains the rows of the sampled persons. `batch_size` is then
        a number of persons, and an epoch is one pass over the persons.
        """
        total = self.batch_count(examples)
        batches = self._endless_batches(examples) if self.privacy is None else self.privacy.batches(examples)
        for number, batch in enumerate(islice(batches, total)):
            self.report(number / total)
            if self.usage is not None:
                self.usage.add(batch, examples)
            yield batch

    def batch_count(self, examples: int) -> int:
        """Return the number of batches in `batches(examples)`."""
        return self.steps or self.epochs * self.epoch_batches(examples)

    def epoch_batches(self, examples: int) -> int:
        """Return the number of batches in one epoch of `batches(examples)`."""
        full_batches, remainder = divmod(self._unit_count(examples), self.batch_size)
        if remainder <= 0:
            return full_batches

        # A remainder below the site's `minBatchSize` is merged with the previous batch, if there is one.
        is_too_small = self.usage is not None and remainder < self.usage.min_batch_size
        if is_too_small and full_batches > 0:
            return full_batches
        return full_batches + 1

    def passes(self, examples: int) -> float:
        """Return the number of epochs that `batches(examples)` yields. The result is fractional, such as 2.5, if the
        last epoch is incomplete."""
        full_epochs, further_batches = divmod(self.batch_count(examples), self.epoch_batches(examples))
        return full_epochs + further_batches * self.batch_size / self._unit_count(examples)

    def _unit_count(self, examples: int) -> int:
        """Return the number of persons if differential privacy protects persons, and otherwise `examples`."""
        if self.privacy is None or self.privacy.persons is None:
            return examples
        return self.privacy.examples

    def _endless_batches(self, examples: int) -> Iterator[NDArray[np.int64]]:
        """Yield batches of row indices without end, shuffling the rows again for each epoch."""
        generator = np.random.default_rng(self.seed)
        last_batch_start = (self.epoch_batches(examples) - 1) * self.batch_size
        while examples:
            order = generator.permutation(examples)
            for start in range(0, last_batch_start, self.batch_size):
                yield order[start : start + self.batch_size]
            yield order[last_batch_start:]


@dataclass(frozen=True)
class TrainingResult:
    """What `Learner.train` returns."""

    weights: Weights
    """The trained model, with the same names, dtypes and shapes as the `weights` that were passed to `train`. All
    values must be finite."""

    examples: int
    """The number of this learner's training examples, at least 1. By default, the controller weights the learner's
    update by this number."""

    batches: int | None = None
    """Number of optimiser steps. The default assumes that you trained on all of `TrainingTask.batches(examples)`."""

    metrics: Mapping[str, float] = field(default_factory=dict)
    """Maps the names of training metrics to finite numbers, as in `{"loss": 0.4}`."""

    epochs: float | None = None
    """Number of passes over the examples. The default assumes that you trained on all of
    `TrainingTask.batches(examples)`."""

    metric_examples: Mapping[str, int] = field(default_factory=dict, kw_only=True)
    """For each metric that was computed on only some of the examples, the number of those examples, as in
    `Evaluation.metric_examples`."""

    values: Mapping[str, Any] = field(default_factory=dict, kw_only=True, repr=False)
    """Arrays, numbers and texts by name, of up to 1 MiB in all, which your own rule reads in `Update.values`. They are
    sent only if the rule defines `instruct`. A site's policy must allow them, and differential privacy refuses them."""

    privacy_spent: pb.PrivacySpent | None = field(default=None, kw_only=True, repr=False)
    """Only an aggregator, which combines the updates of a group of learners, sets this field. It is the privacy budget
    that the group has spent."""

    used_examples: int = field(default=0, kw_only=True, repr=False)
    """An aggregator sets this to the number of distinct examples that its group of learners trained on, or to 0 if that
    is not known."""


@dataclass(frozen=True)
class Evaluation:
    """What `Learner.evaluate` returns."""

    examples: int
    """The number of held-out examples, at least 1. The controller weights this learner's metrics by this number when it
    averages the metrics of all learners."""

    metrics: Mapping[str, float]
    """Maps metric names to finite numbers, as in `{"accuracy": 0.9}`. Each name must match `[A-Za-z_][A-Za-z0-9_]*`,
    and can be used in `spec.termination.targetMetric`."""

    metric_examples: Mapping[str, int] = field(default_factory=dict, kw_only=True)
    """If a metric was computed on only some of the examples, map the metric's name to the number of those examples, as
    in `{"dice": 40}`. The metric is then weighted by that number instead of `examples`."""

    metric_tokens: Mapping[str, int] = field(default_factory=dict, kw_only=True)
    """If a metric is a mean over tokens, map its name to the number of those tokens, as in `{"loss": 5120}`, or to 0 if
    you do not know it. The controller weights the metric by these numbers if all learners send theirs."""

    sums: Mapping[str, Any] = field(default_factory=dict, kw_only=True)
    """The sums for metrics that are not means over examples, such as F1. Create them with `metisfl_learner.pooling`.
    The controller computes these metrics from the totals of all learners. Sums are not masked by secure aggregation."""


class Learner(ABC):
    """This is the base class of all learners. Subclass it directly, or use an adapter for your framework, such as
    `TorchLearner`.

    The learner process creates an instance of your class once the controller has sent the learner's settings
    (`context.parameters`) and the index of its data partition (`context.partition`). All methods are called in the same
    thread, one after the other. If `train` or `evaluate` raises an exception other than TaskCancelled, the current task
    (one request from the controller to train or evaluate) fails. After three consecutive tasks have failed, the process
    exits with an error message.

    Your constructor and `initial_weights` may take hours. docs/training/protocols.md says how long a run waits.

    Your code (in `context.state`), framework adapters, the codecs that compress updates, and the SCAFFOLD algorithm
    keep state at the learner between rounds. The learner's state directory holds two checkpoints of this state: one
    from after the latest round, and one from before that round. With the Asynchronous protocol, the directory holds
    three checkpoints.

    If a model update reaches the controller late or not at all, the learner still keeps the state that resulted from
    that training, such as its optimiser's state. Two parts of the state are exceptions, and change only if the
    controller accepts the update: SCAFFOLD's control variate, and the weight changes that TopK compression has left out
    of earlier updates and will send later.
    """

    framework: ClassVar[str] = "numpy"
    """The name of the learner's ML framework, which is used only for display."""

    supports: ClassVar[Collection[Capability]] = ()
    """Optional features that `train` supports. The controller refuses the learner if the Federation's settings require
    a feature that is not listed here."""

    train_examples: int
    """Number of training examples, at least 1. Set it in the constructor. Ignored for evaluators."""

    test_examples: int
    """Number of held-out examples. Set it in the constructor. With 0, the learner is never asked to evaluate, and
    cannot be an evaluator."""

    not_trainable: Collection[str] = ()
    """Names of tensors that belong to the model but are not trained, such as running means."""

    ties: Mapping[str, str] = MappingProxyType({})
    """For models with tied weights, this maps each additional name of a tensor to the tensor's first name, as in
    `{"head.weight": "embedding.weight"}`. A tied tensor is sent only once. The `weights` passed to `train` and
    `evaluate` contain the tensor under each of its names."""

    input_names: Mapping[str, Any] = MappingProxyType({})
    """The names of the model's inputs and outputs, listed in the order in which the model uses them, such as
    {"columns": ["age", "weight"], "classes": ["benign", "malignant"], "vocabulary": tokens}. The controller refuses a
    learner whose list differs from the federation's. The controller receives columns and classes as text, and other
    lists only as hashes. The adapters for PyTorch, Lightning and Transformers declare the class names of a torchvision
    or Hugging Face data set, the `classes` of your own data set, or else the model's `id2label`. They also declare the
    vocabulary of a tokenizer that the collator, the data set or the model refers to, and the rank and `lora_alpha` of
    PEFT's adapters. They declare nothing if layers other than normalisation layers are personal (trained but never
    sent). JaxLearner and KerasLearner declare the columns of data frames. KerasLearner also declares a data set's
    `class_names` and the vocabularies of its layers. For SklearnLearner, see its description."""

    has_untrained_weights: bool = True
    """False if `initial_weights` returns weights that were trained on this learner's data. Such weights are used only
    to find the names, shapes and dtypes of the tensors, and are never sent as the initial global model."""

    needs_initial_model: bool = False
    """Set this to True if your code builds a pretrained network without its weights. The learner then refuses to
    provide the initial model, so that a federation without `spec.initialModel` does not train from random weights."""

    has_personal_weights: bool = False
    """Set this to True if you implement `personal_weights`. Adapters set it if the model has personal tensors."""

    continues_after_failures: bool = False
    """Set this to True to keep the learner running after its code has raised exceptions in three tasks in a row. Rounds
    close without its update only if the protocol's `quorumPercent` allows that."""

    _model_statistics: ModelStatistics | None = None
    """The statistics of this learner's examples that an adapter knows to be in `initial_weights`."""

    _counts_examples_in_training: ClassVar[bool] = False
    """Whether only a training tells the number of examples, unless the user has set `train_examples`."""

    _evaluator_needs_own_process: ClassVar[bool] = False
    """Whether the user's code may rely on evaluators sharing no module variables with the learners that train."""

    def __init__(self, context: LearnerContext) -> None:
        self.context = context

    @abstractmethod
    def initial_weights(self) -> Weights:
        """Return the model's weights before training. This method is called at least once, to find the names, shapes
        and dtypes of the tensors. The weights that the first learner returns become the initial global model (version
        0)."""

    def _initial_views(self) -> Weights:
        """Return `initial_weights` for checks that only read them at once. An adapter need not copy them for that."""
        return self.initial_weights()

    def _count_events(self) -> float | None:
        """Return the number of held-out examples outside the most frequent class, if an adapter knows their classes.
        It is called after `evaluate`, and only decides whether the site keeps its loss back."""
        return None

    @property
    def _initial_weights_run_user_code(self) -> bool:
        """Whether `initial_weights` may have effects on which later calls rely, such as building the model."""
        return True

    @property
    def _only_reads_weights(self) -> bool:
        """Whether a task is known to leave the given weights unchanged. `torch.from_numpy` can write even to read-only
        arrays."""
        return False

    @classmethod
    def _may_take_gradient_steps(cls) -> bool:
        """Return whether an instance could take gradient steps, as far as that is known without its model."""
        return False

    @property
    def _takes_gradient_steps(self) -> bool:
        """Whether `train` follows `TrainingTask.gradient_step`."""
        return False

    def train_labels(self) -> Any:
        """Return the class of each training example, or None if the examples have no classes. The command
        `metisfl partitions` uses the result to show which classes each learner has. You do not have to implement this
        method."""
        return None

    def example_sets(self) -> tuple[Any, Any]:
        """Return the training examples and the held-out examples, each as a tuple of arrays, a data set, a DataLoader
        or None. You do not have to implement this method.

        The result is used to detect a faulty split of the data, such as held-out examples that are also used for
        training (docs/learners/writing.md). The training and held-out sets are compared with each other, and with
        the sets that the learner had before a restart. In a local run, they are also compared with the other learners'
        sets. Framework adapters such as `TorchLearner` return the data that you passed to them.
        """
        return None, None

    def _pool_examples(self, parts: Sequence[Any]) -> None:
        """Train on these training sets of `example_sets` from now on. Raises TypeError if they cannot be joined."""
        raise TypeError("the learner uses no adapter")

    def _remember_examples(self, remembered: dict[int, Any]) -> None:  # noqa: B027 - arrays do not change
        """Take the pooled examples from this dictionary, by their indices, and add those that it lacks."""

    def check_one_batch(self) -> None:  # noqa: B027 - there is nothing to check by default
        """Raise an exception if the data cannot be used with the model. This method is called once, before any training
        or evaluation, and must have no side effects. By default, it does nothing. Framework adapters such as
        `TorchLearner` override it to try the model on a few examples."""

    def frozen_weights(self) -> Weights:
        """Return the tensors that never change, such as the pretrained base model in LoRA fine-tuning. They are sent
        only once, and are included in the final model. They are not part of `initial_weights`, or of the weights that
        `train` receives and returns. The returned arrays may be views of the learner's own memory."""
        return {}

    def load_frozen_weights(self, weights: Weights) -> None:
        """Replace the model's frozen tensors (see `frozen_weights`) with `weights`, the frozen tensors that the
        federation uses. This method is called only if the learner's own frozen tensors differ from `weights`. The
        arrays in `weights` are read-only memory maps of a file, so copy them into your model."""
        raise NotImplementedError(f"{type(self).__name__} has frozen_weights() and no load_frozen_weights()")

    def personal_weights(self) -> Weights:
        """Return the tensors that this site trains for itself and never sends, under their names in the model.

        If `has_personal_weights` is true, this method is called when the site has received the final model. The learner
        process then stores that model and these tensors at the site, in the file `personal.safetensors`. If you export
        that file, `export_model` gets these tensors among its `weights`.
        """
        return {}

    @abstractmethod
    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        """Train the given model on this learner's data.

        The arrays in `weights` are read-only, so copy an array before you change it. Call `task.report` (or use
        `task.batches`) at least every few seconds, so that a cancelled task ends early. You may keep references to
        `weights`, because later rounds do not overwrite the arrays. However, even a reference to a small slice of one
        array keeps the whole model in memory.
        """

    def train_without_copy(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        """A variant of `train` whose returned weights may share memory with your model. By default, it calls `train`.
        Override it to avoid copying the trained weights yourself. Sharing memory is safe here, because the learner
        process copies the result before it calls any other method of your class."""
        return self.train(weights, task)

    @abstractmethod
    def evaluate(self, weights: Weights) -> Evaluation:
        """Evaluate the given model on this learner's held-out data. `weights` are read-only."""

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        """This method is called instead of `evaluate` when the learner is about to call `train` with the same
        `weights`. By default, it calls `evaluate`. Override it to share work between evaluation and training. If
        `train` crashes and gets a second attempt, this method is called again first."""
        return self.evaluate(weights)

    def evaluate_without_training(self, weights: Weights, progress: Progress) -> Evaluation:
        """This method is called instead of `evaluate` when the controller asks only for an evaluation. By default, it
        calls `evaluate`. Override it if your evaluation needs to check `progress.deadline` or `progress.cancelled`."""
        return self.evaluate(weights)

    def export_model(self, weights: Weights, folder: Path, *, merge: bool = False) -> None:
        """Write a trained model to the empty `folder` in the format of its framework, for `metisfl model export`. You
        do not have to implement this method. When it is called, the learner has already loaded the federation's frozen
        tensors (see `frozen_weights`). If `merge` is true, merge fine-tuning adapters such as LoRA into their base
        model."""
        raise NotImplementedError(f"{type(self).__name__} does not define export_model(weights, folder, *, merge)")

    @classmethod
    def create_predictor(cls, trained: TrainedModel) -> Predictor:
        """Build the trained model without any training data, for `metisfl predict` and `metisfl evaluate`. You do not
        have to implement this method. If your constructor transforms the inputs, the predictor must do the same."""
        del trained
        raise NotImplementedError(
            f"{cls.__name__} does not define the class method create_predictor(trained); "
            "docs/learners/prediction.md shows how to add it"
        )

    def federation_ended(self, reason: str) -> None:  # noqa: B027 - there is nothing to do by default
        """This method is called after the federation has ended, and before the process exits. The string `reason` says
        why the federation ended, and begins with "Complete" or "Failed"."""


class Reusable(ABC):
    """Add this as a second base class to let a simulation reuse one instance of your learner for many clients, instead
    of creating an instance for each task. The constructor sets up what all clients have in common, and `load_client`
    loads what belongs to one client:

        class Client(TorchLearner, Reusable):
            def __init__(self, context):
                super().__init__(context, make_model())

            def load_client(self):
                self.set_examples(*examples_of(self.context.partition.index))

    A `Reusable` learner also works outside of simulations, where `load_client` is called once, after the constructor.

    Each worker process of the simulation keeps one instance for each learner group. Before each task, the worker resets
    the instance and all that it refers to (attributes, parameters, buffers, gradients, hooks, generators) to the state
    that they had when the constructor returned, and calls `load_client`. The results are therefore the same as with a
    new instance for each task. The worker has a copy of all tensors and writable arrays of the instance, and restores
    them for each task, so do not keep a large data set in an attribute that the constructor sets.

    The simulation does not reset global variables and class attributes between clients. If their values differ between
    learner groups, set them in `load_client`. Do not use `self` or your model object as a cache key: different clients
    share these objects, and would get each other's cached values.

    You can seed the global random generators of Python, NumPy and PyTorch (CPU) in your constructor, or with
    `training.seed`. If you do, each call of `load_client` starts with the generators in the state that they had when
    the constructor returned. If you do not, the generators get a seed that is derived from the client's
    `context.partition`. Before `train` and `evaluate`, the generators are always seeded again, even outside of
    simulations: see `LearnerContext.fixed_seeds`.

    The constructor must not use `learner_id`, `partition`, `state_dir` or `table` of its context. If the simulation
    cannot reuse an instance, it creates a new one for each task, and the worker's log says why.
    """

    @abstractmethod
    def load_client(self) -> None:
        """Load everything that is specific to the client that `self.context` describes. In a subclass of TorchLearner
        or NumpyLearner, pass the client's data to `set_examples`. In any other learner, set the attributes
        `train_examples` and `test_examples` to the client's numbers of examples."""
