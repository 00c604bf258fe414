"""A learner around a client of Flower."""

import traceback
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from numbers import Real
from typing import Any

from flwr.app import MessageType
from flwr.client import Client, NumPyClient
from flwr.clientapp import ClientApp

from metisfl.faults import Fault
from metisfl.wire.tensor_files import DTYPES
from metisfl_learner.adapters.buffers import buffers
from metisfl_learner.adapters.common import metric_names
from metisfl_learner.adapters.flower.node import Node
from metisfl_learner.adapters.flower.original import stop_at_shared_files
from metisfl_learner.adapters.flower.pyproject import app_config
from metisfl_learner.adapters.flower.recorded_server import RecordedServer
from metisfl_learner.adapters.flower.records import Reply, call_evaluate_fn
from metisfl_learner.adapters.flower.settings import with_explicit_settings
from metisfl_learner.adapters.flower.values import other_metrics
from metisfl_learner.adapters.flower.weights import Model, by_name, in_dtypes_of
from metisfl_learner.adapters.stepped import stepped_tensors, warn_of_unsent
from metisfl_learner.checks.notes import log_once
from metisfl_learner.checks.training_checks import check_steps, warn_of_earlier_layout
from metisfl_learner.learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask, Weights
from metisfl_learner.state.seeds import seed_generators

type Config = dict[str, bool | int | float | str]

_BATCH_WITHOUT_TASK = 8
"""The batch size of evaluations before the first training task. It is small, so that a batch fits into memory."""


class FlowerLearner(Learner):
    """This learner runs a Flower client: a ClientApp, a NumPyClient or a Client.

    `weights` is the initial model. It is either a dictionary of arrays or tensors, such as the state_dict of a new
    model, or a list of arrays. If you omit `weights`, the learner calls the client's `get_parameters`. `not_trainable`
    has the names or indices of the model's buffers, which the controller averages without applying a server optimiser.
    You usually need not list the buffers of batch normalisation, because the learner detects them. If `weights` is a
    list of unnamed Keras arrays, however, the learner detects only buffers that still have their initial values.

    Whatever the client stores in Flower's `context.state` is kept between rounds. The arrays of its ArrayRecords count
    as personal tensors: at the end, the site stores them with the final model in `personal.safetensors`, under the
    names "RECORD.KEY". So `context.state["head"] = ArrayRecord(model.head.state_dict())` gives "head.weight".

    Each learner is a node with its own `node_id`. Its `context.node_config` has "partition-id" and "num-partitions",
    as in Flower's simulations, and the learner's parameters, which override these two. An empty "partition-id" removes
    both. For the training settings that the client receives, see the method `config` below. `metisfl new --from` passes
    `server`, which has the settings that the app's server sends. `not_trainable` is then taken as it is.

    The client trains for whole epochs, so `training.steps` is rounded to a whole number of epochs. The adapter does
    not add FedProx's proximal term. If the client adds that term itself, using the setting "proximal-mu", set
    `supports = (Capability.PROXIMAL_TERM,)` in your subclass of FlowerLearner. The adapter cannot interrupt the client,
    so a cancelled task ends only when the client returns.

    If your own rule defines `instruct`, the client finds its values in the config of each message. A value named
    "RECORD/KEY" is in a further ArrayRecord or ConfigRecord instead. The rule gets the further records of a training's
    reply under such names, and the metrics that are lists or texts under their own. A NumPyClient has no records, and
    takes no arrays.

    `evaluate_fn` is the function with which Flower's server evaluates the global model, in either of Flower's APIs. A
    learner with `role: Evaluator` calls it instead of the client. That function does not say how many examples it uses,
    so `test_examples` is 1 unless you set it after this constructor.

    The constructor runs the client's evaluation on the initial model, to find out how many held-out examples the client
    has. It raises ValueError if neither `weights` nor the client's `get_parameters` provides an initial model, or if
    the app has a mod that needs Flower's server.

    With `protocol.synchronous.overlap`, the client starts training for the next round before the current round has
    ended, and that training may later be discarded. The learner then rolls back Flower's `context.state`, but not the
    attributes of the client object. Therefore, keep all of the client's state in `context.state`.
    """

    framework = "flower"
    _counts_examples_in_training = True
    _evaluator_needs_own_process = True  # Flower's server has one, and apps keep their partitions in a variable.

    train_examples = 1
    """The number of training examples. Set this attribute so that the federation's status shows the right number before
    the first round. Aggregation uses the number of examples that the client returns with each result."""

    def __init__(
        self,
        context: LearnerContext,
        client: ClientApp | NumPyClient | Client,
        weights: Model | None = None,
        *,
        not_trainable: Collection[str | int] = (),
        evaluate_fn: Callable[..., Any] | None = None,
        server: RecordedServer | None = None,
    ) -> None:
        super().__init__(context)
        if server is not None:
            stop_at_shared_files(context)
        self.__node = Node(context, client, app_config(context, type(self), client), server, self.__own_config)
        self.__is_moved = server is not None
        self.__schedule_end = server.schedule_end if server else None
        self.__skipped_evaluations = server.skipped_evaluations if server else ()
        self.__evaluate_fn = None
        if context.evaluator:
            self.__evaluate_fn = evaluate_fn or self.__node.server_evaluate_fn()
        elif server is not None and server.differences:
            context.stop_unless_accepted(
                Fault.APP_DIFFERS, f"not carried over from Flower: {'; '.join(server.differences)}"
            )
        self._last_reported_examples = 0
        self._task = TrainingTask(round=0, epochs=1, batch_size=_BATCH_WITHOUT_TASK, learning_rate=0.0, seed=0)
        """The latest training task, whose settings evaluations get too. Before the first, it has placeholders."""

        self._weights = by_name(self.__node.get_parameters(self._task) if weights is None else weights)
        if not self._weights:
            raise ValueError("there is no model to begin with: give `weights`, such as the state_dict of a new model")
        if server is None or (weights is None and not server.has_own_aggregation):
            self.not_trainable = buffers(self._weights, not_trainable)
        else:
            self.not_trainable = list(map(str, not_trainable))
        if self.not_trainable and context.all_trainable and not context.plain_mean:
            warn_of_earlier_layout(context)
        if context.all_trainable:
            self.not_trainable = []

        self.test_examples = 1 if self.__evaluate_fn else self._evaluate_on_client(self._weights).examples
        if context.evaluator and not self.__evaluate_fn and self.__node.divides_training_data():
            context.warn(
                "ExamplesRepeated",
                "the evaluator runs the Flower client as partition 0 of 1, so it may score rows that the learners "
                "train on; pass the server's evaluate_fn to FlowerLearner, or give the evaluator a parameter that "
                "names its own data",
            )

    def initial_weights(self) -> Weights:
        return self._weights

    def personal_weights(self) -> Weights:
        arrays: dict[str, Any] = {}
        for record_name, record in self.__node.kept_state.load().array_records.items():
            arrays |= {f"{record_name}.{name}": array.numpy() for name, array in record.items()}
        return {name: array for name, array in arrays.items() if array.dtype.name in DTYPES}

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        task.report(0.0)
        seed_generators(self.context, task.seed)
        if self.__schedule_end and max(task.round, task.max_rounds) > self.__schedule_end:
            message = f"the app's schedule stops in round {self.__schedule_end}; move the app again with more rounds"
            self.context.stop_unless_accepted(Fault.APP_DIFFERS, message)
        asked = with_explicit_settings(task)
        self._task = self._rounded_to_epochs(asked)

        settings = self.__node.settings
        settings.forget_defaults()
        with stepped_tensors(task.progress.advance) as stepped:
            reply = self._call_client(MessageType.TRAIN, weights, self._task)
        settings.check_defaults()
        if not self.__overrides_config:
            settings.warn_of_unread_fields(asked)

        # A client returns copies of its tensors, so a trained tensor is known to be unsent only if no sent array has
        # its shape.
        sent_shapes = {array.shape for array in weights.values()}
        unsent = [tensor for tensor in stepped.values() if tuple(tensor.shape) not in sent_shapes]
        warn_of_unsent(unsent, self.context.warn)

        trained = in_dtypes_of(weights, reply.weights)
        self.__node.keep_state(trained=True)
        check_steps(self, task, weights, trained)
        self._last_reported_examples = reply.examples
        done = settings.effective(self._task)
        batches = done.batch_count(reply.examples)
        values = self.__values_for_rule(reply)
        metrics = _numbers_of({name: metric for name, metric in reply.metrics.items() if name not in values})
        return TrainingResult(trained, reply.examples, batches, metrics, epochs=done.epochs, values=values)

    def __values_for_rule(self, reply: Reply) -> dict[str, Any]:
        """Return what a rule gets of a reply besides the model and the numbers."""
        if not self.__node.exchanges_values:
            return {}
        layout = reply.layout if self.__is_moved else {}
        return {**other_metrics(reply.metrics), **reply.values, **layout, **reply.fraction}

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        self._task = replace(self._rounded_to_epochs(with_explicit_settings(task)), round=max(task.round - 1, 0))
        return self.evaluate(weights)

    def evaluate(self, weights: Weights) -> Evaluation:
        if self.__evaluate_fn:
            metrics = call_evaluate_fn(self.__evaluate_fn, self._task_for_evaluation().round, weights)
            return Evaluation(self.test_examples, _numbers_of(metrics))
        reply = self._evaluate_on_client(weights)
        if self._task_for_evaluation().round not in self.__skipped_evaluations:
            self.__node.keep_state(trained=False)
        return Evaluation(reply.examples, _numbers_of(reply.metrics))

    def config(self, task: TrainingTask) -> Config:
        """Return the dictionary of settings that the Flower client receives in `context.run_config` and with each
        message. The keys contain hyphens, as in `context.run_config["local-epochs"]`. A NumPyClient or Client also
        receives the settings as the `config` of its `fit` and `evaluate` methods. In that `config`, each key is also
        spelt with underscores, as in `config["local_epochs"]`.

        The dictionary contains the table `[tool.flwr.app.config]` of the app's pyproject.toml, every learner parameter
        (`spec.learner.parameters`), and these keys, which are named as in Flower's own examples:

        - "local-epochs", "batch-size": `training.epochs` and `training.batchSize`.
        - "learning-rate", "lr": `training.learningRate`.
        - "proximal-mu": `training.proximalMu`.
        - "server-round": the number of the round. In an evaluation, it is the round that has produced the model.
        - "num-server-rounds": `termination.maxRounds`.

        A parameter overrides a field that the Federation sets, which overrides the app's value. If none of them gives
        a value, `config["lr"]` stops the learner with the fault AppDiffers, and `config.get("lr", 0.01)` is 0.01.
        If the user may have set the field to its default, as in a cluster, both give that default, with a warning.

        With the constructor's argument `server`, this method is only called if you override it. Its values then replace
        those that the server has sent.
        """
        return {name: setting.value for name, setting in self.__node.settings.with_usual_names(task).items()}

    @property
    def __overrides_config(self) -> bool:
        return getattr(self.config, "__func__", None) is not FlowerLearner.config

    def __own_config(self, task: TrainingTask) -> Config | None:
        """Return the result of the method `config` if a subclass overrides it."""
        return self.config(task) if self.__overrides_config else None

    def _task_for_evaluation(self) -> TrainingTask:
        """Return the latest task, with the round that has produced the version to evaluate."""
        timeline = self.context.timeline
        round = self._task.round
        if timeline.now is not None and timeline.now.training is None:
            # The latest training may have begun early (overlap), or long ago. Evaluators have had none.
            round = timeline.now.version
        return replace(self._task, round=round, max_rounds=timeline.max_rounds or self._task.max_rounds)

    def _rounded_to_epochs(self, task: TrainingTask) -> TrainingTask:
        """Return the task with its steps rounded to epochs. The first task has one epoch, as the client has not said
        yet how many examples it has."""
        if task.steps is None:
            return task
        examples = self._last_reported_examples
        batch_size = self.__node.settings.effective(task).batch_size
        epochs = round(task.steps * batch_size / examples) if examples else 1
        return replace(task, steps=None, epochs=max(epochs, 1))

    def _evaluate_on_client(self, weights: Weights) -> Reply:
        """Run the client's evaluation and return its reply.

        A client that drops incomplete batches evaluates nothing if it has less than one batch of examples. It is then
        asked again with a batch size of 1.
        """
        task = self._task_for_evaluation()
        try:
            with suppress(ZeroDivisionError):
                reply = self._call_client(MessageType.EVALUATE, weights, task)
                if reply.examples:
                    return reply
            one_by_one = replace(task, batch_size=1, explicit_settings=(*task.explicit_settings, "batch_size"))
            return self._call_client(MessageType.EVALUATE, weights, one_by_one)
        except NotImplementedError as error:
            if not _is_raised_by_evaluate(error):
                raise
            return Reply(0, {}, {})

    def _call_client(self, kind: str, weights: Weights, task: TrainingTask) -> Reply:
        reply = self.__node.call(kind, weights, task)
        if self.__node.has_arrays_in_state:
            self.has_personal_weights = True
        self.__check_weight(reply)
        return reply

    def __check_weight(self, reply: Reply) -> None:
        """Stop if Flower weights the reply by a fraction, and its metrics or its update cannot be weighted by that."""
        has_metrics = any(isinstance(each, Real) for name, each in reply.metrics.items() if name != "num-examples")
        has_built_in_rule = bool(reply.weights) and not self.__node.exchanges_values
        if reply.fraction and (has_metrics or has_built_in_rule):
            self.context.stop_unless_accepted(
                Fault.APP_DIFFERS,
                f'the client\'s weight "{next(iter(reply.fraction))}" is not a whole number, so its metrics are '
                "weighted otherwise than in Flower, and so is its update unless the project has flower_rule.py; "
                "let all clients multiply the weight by one factor that makes it whole",
            )


def _numbers_of(metrics: Mapping[str, Any]) -> dict[str, float]:
    """Return the metrics that are numbers, and log the others. Clients may return texts and lists, too."""
    numbers = {name: value for name, value in metrics.items() if isinstance(value, Real)}
    if dropped := sorted(metrics.keys() - numbers.keys()):
        log_once(f"these metrics of the Flower app are not numbers, and are not reported: {', '.join(dropped)}")
    return metric_names(numbers)


def _is_raised_by_evaluate(error: NotImplementedError) -> bool:
    """Return whether the client's `evaluate` has raised the error itself. PyTorch raises it for faults in a model."""
    return traceback.extract_tb(error.__traceback__)[-1].name == "evaluate"
