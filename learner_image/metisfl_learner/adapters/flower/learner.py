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

from metisfl_learner.adapters.buffers import buffers
from metisfl_learner.adapters.common import metric_names
from metisfl_learner.adapters.flower.app_settings import AppSettings
from metisfl_learner.adapters.flower.kept_state import KeptState
from metisfl_learner.adapters.flower.records import ClientRecords, FunctionRecords, Records, Reply
from metisfl_learner.adapters.flower.weights import Model, by_name, in_dtypes_of
from metisfl_learner.adapters.stepped import stepped_tensors, warn_of_unsent
from metisfl_learner.learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask, Weights
from metisfl_learner.seeds import seed_generators
from metisfl_learner.training_checks import check_steps

Config: TypeAlias = dict[str, bool | int | float | str]

_NODE = 1
"""Flower numbers servers, clients and runs. Here, a client has one of each."""

_BATCH_WITHOUT_TASK = 8
"""The batch size of evaluations until a task of training has named one. It is small, so that it fits."""


class FlowerLearner(Learner):
    """This learner runs a Flower client: a ClientApp, a NumPyClient or a Client.

    `weights` is the model before training: arrays or tensors by name, such as the state_dict of a new model, or a list.
    If you omit it, the learner calls the client's `get_parameters`. `not_trainable` has the names or indices of
    the model's buffers, which the controller averages without applying a server optimiser. The buffers of batch
    normalisation are recognised automatically, but in a list of unnamed Keras arrays only if they still have their
    initial values. Flower's `context.state` is kept between rounds, like any other state of a learner.

    The client finds its share of the data as in Flower's simulations, by "partition-id" and "num-partitions". The
    method `config` lists the settings that it gets. The client trains for whole epochs, so `training.steps` is rounded
    to a whole number of epochs. The adapter does not add FedProx's proximal term. If the client adds that term itself,
    using "proximal-mu", list Capability.PROXIMAL_TERM in `supports`. The adapter cannot interrupt the client, so a
    cancelled task ends only when the client returns.

    The constructor lets the client evaluate the model, to learn how many held-out examples it has. Raises ValueError if
    there is no model.

    With `protocol.synchronous.overlap`, the client trains for the next round in advance, and that training may be
    discarded. Keep the client's state in `context.state`, because the client's attributes are not restored in that
    case.
    """

    framework = "flower"

    train_examples = 1
    """The number of training examples. Set it so that the status and simulations use the right number. Updates are
    weighted by the number that the client returns with each result."""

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
        node = {"partition-id": partition.index, "num-partitions": partition.count}
        self._context = Context(_NODE, _NODE, node, state=RecordDict(), run_config={})
        self._kept = KeptState(context)
        self._examples = 0
        placeholders = TrainingTask(round=0, epochs=1, batch_size=_BATCH_WITHOUT_TASK, learning_rate=0.0, seed=0)
        self._task = self._app_settings.instead_of_placeholders(placeholders)
        self._before_early: dict[int, TrainingTask] = {}
        """With overlap: the task before the latest early training, by the version that is evaluated after it."""
        self._weights = by_name(self._own_weights() if weights is None else weights)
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
            # The layout of earlier releases, whose learners can then take part.
            self.not_trainable = []
        self.test_examples = self._evaluation(self._weights).examples

    def initial_weights(self) -> Weights:
        return self._weights

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        task.report(0.0)
        seed_generators(self.context, task.seed)
        task = self._in_epochs(self._app_settings.instead_of_defaults(task))
        self._begin(task)
        with stepped_tensors() as stepped:
            reply = self._ask(MessageType.TRAIN, weights, task)
        # A client returns copies, so only a shape can show that a tensor is not among them.
        shapes = {array.shape for array in weights.values()}
        warn_of_unsent([each for each in stepped.values() if tuple(each.shape) not in shapes], self.context.warn)
        trained = in_dtypes_of(weights, reply.weights)
        self._kept.save(self._context.state, trained=True)
        check_steps(self, task, weights, trained)
        self._examples = reply.examples
        batches = task.batch_count(reply.examples)
        return TrainingResult(trained, reply.examples, batches, _numbers(reply.metrics, self.context), task.epochs)

    def evaluate_before_training(self, weights: Weights, task: TrainingTask) -> Evaluation:
        self._task = replace(self._task, batch_size=self._app_settings.instead_of_defaults(task).batch_size)
        return self.evaluate(weights)

    def evaluate(self, weights: Weights) -> Evaluation:
        reply = self._evaluation(weights)
        self._kept.save(self._context.state, trained=False)
        return Evaluation(reply.examples, _numbers(reply.metrics, self.context))

    def config(self, task: TrainingTask) -> Config:
        """Return the settings that the client gets in its run configuration and with each message. For `fit` and
        `evaluate`, hyphens in the names become underscores.

        The settings below have the names that Flower's own examples use. The Federation's parameters are added, and
        override settings of the same name. For an evaluation, `task` is the latest training task.

        - "local-epochs", "batch-size": `training.epochs` and `training.batchSize`.
        - "learning-rate", "lr": `training.learningRate`.
        - "proximal-mu": `training.proximalMu`.
        - "server-round": the round.

        The Flower app also gets the settings under `[tool.flwr.app.config]` in its pyproject.toml. Such a setting
        overrides the corresponding field of `spec.training` only if that field has its default value.
        """
        return {
            **self._app_settings.config(task),
            "server-round": task.round,
            **{name: _value(text) for name, text in self.context.parameters.items()},
        }

    def _begin(self, task: TrainingTask) -> None:
        """Evaluations must see neither a discarded training, nor one that has only begun early."""
        timeline = self.context.timeline
        if timeline.now is not None and timeline.now.overlaps:
            self._before_early = {timeline.now.version: self._task}
            timeline.unless_confirmed(partial(setattr, self, "_task", self._task))
        self._task = task

    def _last_task(self) -> TrainingTask:
        """The task whose round and settings an evaluation gets."""
        now = self.context.timeline.now
        return self._before_early.get(now.version, self._task) if now is not None and now.overlaps else self._task

    def _in_epochs(self, task: TrainingTask) -> TrainingTask:
        """A task without steps. The first has one epoch, as the client has not said yet how many examples it has."""
        if task.steps is None:
            return task
        epochs = round(task.steps * task.batch_size / self._examples) if self._examples else 1
        return replace(task, steps=None, epochs=max(epochs, 1))

    def _evaluation(self, weights: Weights) -> Reply:
        """A client that drops incomplete batches, and has fewer examples than one batch, gets batches of 1."""
        task = self._last_task()
        with suppress(ZeroDivisionError):
            reply = self._ask(MessageType.EVALUATE, weights, task)
            if reply.examples:
                return reply
        return self._ask(MessageType.EVALUATE, weights, replace(task, batch_size=1))

    def _ask(self, kind: str, weights: Weights, task: TrainingTask) -> Reply:
        config = self.config(task)
        self._context.run_config, self._context.state = config, self._kept.load()
        content = self._send(kind, self._records.request(kind, weights, config), task.round)
        return self._records.reply(kind, content, weights)

    def _own_weights(self) -> Sequence[Any]:
        """Those of `get_parameters`; none if the client does not have it."""
        if not isinstance(self._records, ClientRecords):
            return []
        self._context.run_config = self.config(self._task)
        content = self._send("get_parameters", RecordDict({"getparametersins.config": ConfigRecord()}), 0)
        if content["getparametersres.status"]["code"]:
            return []
        found: Sequence[Any] = content["getparametersres.parameters"].to_numpy_ndarrays()
        return found

    def _send(self, kind: str, content: RecordDict, server_round: int) -> RecordDict:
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
        reply = self._app(Message(content=content, metadata=metadata), self._context)
        if reply.has_error():
            raise RuntimeError(
                f"the ClientApp's {kind} function returned error {reply.error.code}: {reply.error.reason}"
            )
        return reply.content


def _as_client(client: NumPyClient | Client) -> Client:
    return client.to_client()


def _records_of(app: ClientApp) -> Records:
    """How the app names what it gets. One without an evaluation gets one that has no examples."""

    def evaluate(message: Message, context: Context) -> Message:
        del context
        return Message(RecordDict({"metrics": MetricRecord({"num-examples": 0})}), reply_to=message)

    try:
        register = app.evaluate()
    except ValueError:  # it is made of a client_fn
        return ClientRecords()
    with suppress(ValueError):  # it has one
        register(evaluate)
    return FunctionRecords()


def _value(text: str) -> bool | int | float | str:
    """A parameter with the type that it would have in the app's pyproject.toml."""
    with suppress(ValueError):
        value = json.loads(text)
        if isinstance(value, bool | int | float):
            return value
    return text


def _numbers(metrics: Mapping[str, Any], context: LearnerContext) -> dict[str, float]:
    """Clients may return texts and lists, too."""
    numbers = {name: value for name, value in metrics.items() if isinstance(value, bool | int | float)}
    return metric_names(numbers, context.warn)
