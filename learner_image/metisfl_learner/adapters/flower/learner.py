"""A learner around a client of Flower."""

from __future__ import annotations

import json
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, TypeAlias

from flwr.app import ConfigRecord, Context, Message, MessageType, Metadata, MetricRecord, RecordDict
from flwr.client import Client, NumPyClient
from flwr.clientapp import ClientApp

from metisfl.wire.tensor_files import DTYPES
from metisfl_learner.adapters.buffers import buffers
from metisfl_learner.adapters.common import metric_names
from metisfl_learner.adapters.flower.app_settings import AppSettings
from metisfl_learner.adapters.flower.kept_state import KeptClientState
from metisfl_learner.adapters.flower.records import ClientRecords, FunctionRecords, Records, Reply
from metisfl_learner.adapters.flower.weights import Model, by_name, in_dtypes_of
from metisfl_learner.adapters.stepped import stepped_tensors, warn_of_unsent
from metisfl_learner.checks.training_checks import check_steps
from metisfl_learner.learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask, Weights
from metisfl_learner.state.seeds import seed_generators

Config: TypeAlias = dict[str, bool | int | float | str]

_NODE = 1
"""The id that is given to Flower for the server, the client and the run. Each client here sees only one of each."""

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

    As in Flower's simulations, the client selects its share of the data with the keys "partition-id" and
    "num-partitions" of `context.node_config`. For the training settings that the client receives, see the method
    `config` below. The client trains for whole epochs, so `training.steps` is rounded to a whole number of epochs. The
    adapter does not add FedProx's proximal term. If the client adds that term itself, using the setting "proximal-mu",
    set `supports = (Capability.PROXIMAL_TERM,)` in your subclass of FlowerLearner. The adapter cannot interrupt the
    client, so a cancelled task ends only when the client returns.

    The constructor runs the client's evaluation on the initial model, to find out how many held-out examples the client
    has. It raises ValueError if neither `weights` nor the client's `get_parameters` provides an initial model.

    With `protocol.synchronous.overlap`, the client starts training for the next round before the current round has
    ended, and that training may later be discarded. The learner then rolls back Flower's `context.state`, but not the
    attributes of the client object. Therefore, keep all of the client's state in `context.state`.
    """

    framework = "flower"

    train_examples = 1
    """The number of training examples. Set this attribute so that the federation's status shows the right number, and
    simulations compute the right training time. It does not affect aggregation, which uses the number of examples that
    the client returns with each result."""

    def __init__(
        self,
        context: LearnerContext,
        client: ClientApp | NumPyClient | Client,
        weights: Model | None = None,
        *,
        not_trainable: Collection[str | int] = (),
    ) -> None:
        super().__init__(context)
        self._app = client if isinstance(client, ClientApp) else ClientApp(lambda context: _as_client(client))
        self._records = _records_of(self._app)
        self._app_settings = AppSettings(context, type(self), client)

        partition = context.partition
        node_config = {"partition-id": partition.index, "num-partitions": partition.count}
        self.__flower_context = Context(
            run_id=_NODE, node_id=_NODE, node_config=node_config, state=RecordDict(), run_config={}
        )
        self.__kept_state = KeptClientState(context)
        self._last_reported_examples = 0

        placeholders = TrainingTask(round=0, epochs=1, batch_size=_BATCH_WITHOUT_TASK, learning_rate=0.0, seed=0)
        self._task = self._app_settings.instead_of_placeholders(placeholders)
        self._task_before_overlap: dict[int, TrainingTask] = {}
        """When a training begins early (overlap), this maps the model version that is still to be evaluated to the
        task before that training.
        """

        self._weights = by_name(self._call_get_parameters() if weights is None else weights)
        if not self._weights:
            raise ValueError("there is no model to begin with: give `weights`, such as the state_dict of a new model")
        self.not_trainable = buffers(self._weights, not_trainable)
        if self.not_trainable and context.all_trainable and not context.plain_mean:
            context.warn(
                "BuffersTrainable",
                "this federation began with a model whose buffers count as parameters, so a server optimizer, overlap "
                "or a lossy codec would change them; to use those, start a new federation with this model as "
                "initialModel",
            )
        if context.all_trainable:
            # Earlier releases marked every array as trainable. Doing the same lets their learners take part.
            self.not_trainable = []

        self.test_examples = self._evaluate_on_client(self._weights).examples

    def initial_weights(self) -> Weights:
        return self._weights

    def personal_weights(self) -> Weights:
        arrays: dict[str, Any] = {}
        for record_name, record in self.__kept_state.load().array_records.items():
            arrays |= {f"{record_name}.{name}": array.numpy() for name, array in record.items()}
        return {name: array for name, array in arrays.items() if array.dtype.name in DTYPES}

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        task.report(0.0)
        seed_generators(self.context, task.seed)
        task = self._rounded_to_epochs(self._app_settings.instead_of_defaults(task))
        self._remember_task(task)

        with stepped_tensors(task.progress.advance) as stepped:
            reply = self._call_client(MessageType.TRAIN, weights, task)
        # A client returns copies of its tensors, so a trained tensor is known to be unsent only if no sent array has
        # its shape.
        sent_shapes = {array.shape for array in weights.values()}
        unsent = [tensor for tensor in stepped.values() if tuple(tensor.shape) not in sent_shapes]
        warn_of_unsent(unsent, self.context.warn)

        trained = in_dtypes_of(weights, reply.weights)
        self.__kept_state.save(self.__flower_context.state, trained=True)
        check_steps(self, task, weights, trained)
        self._last_reported_examples = reply.examples
        batches = task.batch_count(reply.examples)
        metrics = _numeric_metrics(reply.metrics, self.context)
        return TrainingResult(trained, examples=reply.examples, batches=batches, metrics=metrics, epochs=task.epochs)

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        self._task = replace(self._task, batch_size=self._app_settings.instead_of_defaults(task).batch_size)
        return self.evaluate(weights)

    def evaluate(self, weights: Weights) -> Evaluation:
        reply = self._evaluate_on_client(weights)
        self.__kept_state.save(self.__flower_context.state, trained=False)
        return Evaluation(reply.examples, _numeric_metrics(reply.metrics, self.context))

    def config(self, task: TrainingTask) -> Config:
        """Return the dictionary of settings that the Flower client receives in `context.run_config` and with each
        message. The keys contain hyphens, as in `context.run_config["local-epochs"]`. A NumPyClient or Client also
        receives the settings as the `config` of its `fit` and `evaluate` methods. In that `config`, the keys have
        underscores instead of hyphens, as in `config["local_epochs"]`.

        The dictionary contains the keys listed below, which are named as in Flower's own examples. It also contains
        every learner parameter (`spec.learner.parameters`). A parameter with the same name as a listed key, such as
        "lr", overrides that key's value. When the client evaluates, it receives the settings of its most recent
        training round.

        - "local-epochs", "batch-size": `training.epochs` and `training.batchSize`.
        - "learning-rate", "lr": `training.learningRate`.
        - "proximal-mu": `training.proximalMu`.
        - "server-round": the number of the round.

        The Flower app also gets the settings under `[tool.flwr.app.config]` in its pyproject.toml. Such a setting
        overrides the corresponding field of `spec.training` only if that field has its default value. For example,
        `local-epochs = 3` takes effect if `training.epochs` is 1 (the default), but not if it is 2.
        """
        return {
            **self._app_settings.config(task),
            "server-round": task.round,
            **{name: _parse_parameter(text) for name, text in self.context.parameters.items()},
        }

    def _remember_task(self, task: TrainingTask) -> None:
        """Remember the task, so that later evaluations get its round and settings.

        The previous task is kept too, because an evaluation must not get the settings of a training that was discarded,
        or that began early and overlaps it.
        """
        timeline = self.context.timeline
        if timeline.now is not None and timeline.now.overlaps:
            self._task_before_overlap = {timeline.now.version: self._task}
            restore_previous_task = partial(setattr, self, "_task", self._task)
            timeline.unless_confirmed(restore_previous_task)
        self._task = task

    def _task_for_evaluation(self) -> TrainingTask:
        """Return the task whose round and settings an evaluation gets."""
        now = self.context.timeline.now
        if now is not None and now.overlaps:
            return self._task_before_overlap.get(now.version, self._task)
        return self._task

    def _rounded_to_epochs(self, task: TrainingTask) -> TrainingTask:
        """Return the task with its steps rounded to epochs. The first task has one epoch, as the client has not said
        yet how many examples it has."""
        if task.steps is None:
            return task
        examples = self._last_reported_examples
        epochs = round(task.steps * task.batch_size / examples) if examples else 1
        return replace(task, steps=None, epochs=max(epochs, 1))

    def _evaluate_on_client(self, weights: Weights) -> Reply:
        """Run the client's evaluation and return its reply.

        A client that drops incomplete batches evaluates nothing if it has less than one batch of examples. It is then
        asked again with a batch size of 1.
        """
        task = self._task_for_evaluation()
        with suppress(ZeroDivisionError):
            reply = self._call_client(MessageType.EVALUATE, weights, task)
            if reply.examples:
                return reply
        return self._call_client(MessageType.EVALUATE, weights, replace(task, batch_size=1))

    def _call_client(self, kind: str, weights: Weights, task: TrainingTask) -> Reply:
        """Send the client a training or evaluation request, and return its reply. `kind` is a MessageType.

        The client starts from the saved `context.state`. This method does not save the state afterwards.
        """
        config = self.config(task)
        self.__flower_context.state = self.__kept_state.load()
        self.__flower_context.run_config = config
        content = self._send(kind, self._records.request(kind, weights, config), task.round)
        if self.__flower_context.state.array_records:
            self.has_personal_weights = True
        return self._records.reply(kind, content, weights)

    def _call_get_parameters(self) -> Sequence[Any]:
        """Return the arrays of the client's `get_parameters`, or an empty list if it does not have that method."""
        if not isinstance(self._records, ClientRecords):
            return []
        self.__flower_context.run_config = self.config(self._task)
        request = RecordDict({"getparametersins.config": ConfigRecord()})
        content = self._send("get_parameters", request, server_round=0)
        if content["getparametersres.status"]["code"]:  # Any code but 0 means that the call did not succeed.
            return []
        arrays: Sequence[Any] = content["getparametersres.parameters"].to_numpy_ndarrays()
        return arrays

    def _send(self, kind: str, content: RecordDict, server_round: int) -> RecordDict:
        """Call the ClientApp with one message, and return the content of its reply.

        Raises RuntimeError if the app replies with an error.
        """
        metadata = Metadata(
            run_id=_NODE,
            message_id="",
            src_node_id=_NODE,
            dst_node_id=_NODE,
            reply_to_message_id="",
            group_id=str(server_round),
            created_at=time.time(),
            ttl=float("inf"),
            message_type=kind,
        )
        reply = self._app(Message(content=content, metadata=metadata), self.__flower_context)
        if reply.has_error():
            raise RuntimeError(
                f"the ClientApp's {kind} function returned error {reply.error.code}: {reply.error.reason}"
            )
        return reply.content


def _as_client(client: NumPyClient | Client) -> Client:
    return client.to_client()


def _records_of(app: ClientApp) -> Records:
    """Return the message format that fits this kind of app.

    If the app has no evaluate function, register one that reports zero examples.
    """

    def evaluate(message: Message, context: Context) -> Message:
        del context
        return Message(RecordDict({"metrics": MetricRecord({"num-examples": 0})}), reply_to=message)

    try:
        register = app.evaluate()
    except ValueError:  # The app was built from a client_fn.
        return ClientRecords()
    with suppress(ValueError):  # The app already has an evaluate function.
        register(evaluate)
    return FunctionRecords()


def _parse_parameter(text: str) -> bool | int | float | str:
    """Return a parameter with the type that it would have in the app's pyproject.toml."""
    with suppress(ValueError):
        value = json.loads(text)
        if isinstance(value, bool | int | float):
            return value
    return text


def _numeric_metrics(metrics: Mapping[str, Any], context: LearnerContext) -> dict[str, float]:
    """Return the metrics that are numbers. Clients may return texts and lists, too."""
    numbers = {name: value for name, value in metrics.items() if isinstance(value, bool | int | float)}
    return metric_names(numbers, context.warn)
