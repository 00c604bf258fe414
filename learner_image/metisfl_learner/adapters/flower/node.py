"""Runs a ClientApp as one of Flower's nodes would."""

import time
import zlib
from collections import ChainMap
from collections.abc import Callable, Mapping, Sequence
from pkgutil import resolve_name
from typing import Any

from flwr.app import ConfigRecord, Context, Message, MessageType, Metadata, RecordDict
from flwr.client import Client, NumPyClient
from flwr.clientapp import ClientApp

from metisfl_learner.adapters.flower.kept_state import KeptClientState
from metisfl_learner.adapters.flower.mods import check_mods
from metisfl_learner.adapters.flower.observed import ObservedRecord, observed_dict
from metisfl_learner.adapters.flower.recorded_server import RecordedServer
from metisfl_learner.adapters.flower.records import ClientRecords, FunctionRecords, Reply, records_of
from metisfl_learner.adapters.flower.settings import Setting, Settings
from metisfl_learner.adapters.flower.values import add_values
from metisfl_learner.checks.ignored_settings import warn_of_ignored
from metisfl_learner.learner import LearnerContext, TrainingTask, Weights

_SERVER = _RUN = 1
"""The ids of the server and of the run."""


class Node:
    """A client with its settings and its state.

    `run_config` is the app's own. `own_config` returns the settings of a task if the user's class provides them.
    """

    def __init__(
        self,
        context: LearnerContext,
        client: ClientApp | NumPyClient | Client,
        run_config: Mapping[str, Any],
        server: RecordedServer | None,
        own_config: Callable[[TrainingTask], Mapping[str, Any] | None],
    ) -> None:
        self._context = context
        self._app = client if isinstance(client, ClientApp) else ClientApp(lambda context: client.to_client())
        check_mods(self._app)
        self._records = records_of(self._app, FunctionRecords(*server.record_keys) if server else FunctionRecords())
        self._run_config = run_config
        self._server = server
        self._own_config = own_config

        self.settings = Settings(context, dict(ChainMap(*(server.configs if server else ()), dict(run_config))))
        self.kept_state = KeptClientState(context)
        self._flower_context = Context(
            run_id=_RUN, node_id=_node_id(context), node_config={}, state=RecordDict(), run_config={}
        )
        self._flower_context.node_config = self._node_config()

    @property
    def has_arrays_in_state(self) -> bool:
        return bool(self._flower_context.state.array_records)

    @property
    def exchanges_values(self) -> bool:
        """Whether the current task has an instruction, so that the rule takes values."""
        return self._context.timeline.values is not None

    def call(self, kind: str, weights: Weights, task: TrainingTask) -> Reply:
        """Send the client a request to train or to evaluate, and return its reply. `kind` is a MessageType.

        The client starts from the kept `context.state`.
        """
        self._flower_context.state = self.kept_state.load()
        if kind == MessageType.EVALUATE and self._server is not None and self._server.evaluate is None:
            return Reply(0, {}, {})
        config = self._configure(kind, task)
        request = self._records.request(kind, weights, config)
        add_values(request, config, self._context.values)
        content = self._send(kind, request, task.round)
        if kind == MessageType.TRAIN and len(content.array_records) > 1 and not self.exchanges_values:
            raise ValueError(
                f"the ClientApp's {kind} function did not return the model's arrays under their names, as its only "
                "ArrayRecord; further ones need a rule of your own that defines instruct()"
            )
        return self._records.reply(kind, content, weights)

    def keep_state(self, *, trained: bool) -> None:
        """Store `context.state` as the last call has left it."""
        self.kept_state.save(self._flower_context.state, trained=trained)

    def get_parameters(self, task: TrainingTask) -> Sequence[Any]:
        """Return the arrays of the client's `get_parameters`, or an empty list if it does not have that method."""
        if not isinstance(self._records, ClientRecords):
            return []
        self._configure(MessageType.TRAIN, task)
        request = RecordDict({"getparametersins.config": ConfigRecord()})
        content = self._send("get_parameters", request, server_round=0)
        if content["getparametersres.status"]["code"]:  # Any code but 0 means that the call did not succeed.
            return []
        arrays: Sequence[Any] = content["getparametersres.parameters"].to_numpy_ndarrays()
        return arrays

    def server_evaluate_fn(self) -> Callable[..., Any] | None:
        """Return the `evaluate_fn` of the recorded server, if it has one."""
        if self._server is None or not self._server.app:
            return None
        # Only evaluators need Flower's server code.
        from metisfl_learner.adapters.flower.central_evaluation import watched_evaluate_fn
        from metisfl_learner.adapters.flower.server_probe import probe

        run_config = {**self._run_config, **self.settings.parameters}
        probed = probe(resolve_name(self._server.app), run_config, self._server.nodes)
        return watched_evaluate_fn(probed, self._context)

    def divides_training_data(self) -> bool:
        """Return whether an evaluator's client has asked for its partition, and for no data that only it was given."""
        if self.settings.read.get("partition-id") != Setting(0, "federation"):
            return False
        paths = [value for value in self.settings.asked_parameters.values() if isinstance(value, str)]
        return all(map(self._context.is_trained_on, paths))

    def _node_config(self) -> dict[str, Any]:
        partition = self._context.partition
        config = {
            "partition-id": Setting(partition.index, "federation"),
            "num-partitions": Setting(partition.count, "federation"),
        }
        # A moved project repeats the app's settings as parameters, which Flower's nodes did not have.
        parameters = self.settings.changed_parameters if self._server else self.settings.parameters
        for name, value in parameters.items():
            usual_name = name.replace("_", "-")
            config[name] = Setting(value, "parameter", name)
            if usual_name not in parameters:
                config[usual_name] = config[name]
        if config["partition-id"].value == "":  # Many clients read their own data only if they have no partition.
            self.settings.note_read("partition-id", config.pop("partition-id"))
            del config["num-partitions"]
        return observed_dict(config, self.settings)

    def _configure(self, kind: str, task: TrainingTask) -> ConfigRecord:
        """Set the client's `run_config` for a task, and return the config of the message."""
        settings = self.settings
        if self._server is None:
            run_config = sent = settings.with_usual_names(task)
        else:
            messages = self._server.train if kind == MessageType.TRAIN else self._server.evaluate
            assert messages is not None
            recorded = messages.config_of(task.round)
            run_config = settings.resolve_all([*self._run_config, *settings.added_parameters], task, self._run_config)
            sent = settings.resolve_all([*recorded, *settings.added_parameters], task, recorded)
            for name, value in messages.configs[1].items():
                is_scheduled = any(config.get(name, value) != value for config in messages.configs.values())
                if is_scheduled and name in sent and sent[name].source != "app":
                    source = f"the parameter {sent[name].parameter}" if sent[name].parameter else "spec.training"
                    message = f"{source} replaces the app's schedule of {name} with one value"
                    warn_of_ignored(self._context, name, f"{message}; to keep it, edit the app and move it again")

        if (own_config := self._own_config(task)) is not None:
            settings.note_all_read()
            usual = settings.with_usual_names(task)
            changes = {
                name: Setting(value, "app")
                for name, value in own_config.items()
                if name not in usual or usual[name].value != value
            }
            removed = usual.keys() - own_config.keys()
            run_config = {name: each for name, each in run_config.items() if name not in removed} | changes
            sent = {name: each for name, each in sent.items() if name not in removed} | changes

        if self._server is None and isinstance(self._records, ClientRecords):
            # These clients are often written in Python's style: config["local_epochs"].
            sent = {name.replace("-", "_"): setting for name, setting in sent.items()} | sent
        self._flower_context.run_config = observed_dict(run_config, settings)
        return ObservedRecord.of(sent, settings.note_read)

    def _send(self, kind: str, content: RecordDict, server_round: int) -> RecordDict:
        """Call the ClientApp with one message, and return the content of its reply.

        Raises RuntimeError if the app replies with an error.
        """
        metadata = Metadata(
            run_id=_RUN,
            message_id="",
            src_node_id=_SERVER,
            dst_node_id=self._flower_context.node_id,
            reply_to_message_id="",
            group_id=str(server_round),
            created_at=time.time(),
            ttl=float("inf"),
            message_type=kind,
        )
        reply = self._app(Message(content=content, metadata=metadata), self._flower_context)
        if reply.has_error():
            raise RuntimeError(
                f"the ClientApp's {kind} function returned error {reply.error.code}: {reply.error.reason}"
            )
        return reply.content


def _node_id(context: LearnerContext) -> int:
    """Return an id that survives a restart, and has at most 32 bits, so that it can seed any generator."""
    if context.evaluator:  # All evaluators have partition 0.
        return zlib.crc32(context.learner_id.encode()) | 1 << 31
    return _SERVER + 1 + context.partition.index
