"""What a Flower client gets as its settings and as its node, and what the learner says about them."""

import pickle
from dataclasses import asdict, fields, replace
from unittest.mock import MagicMock, Mock

import numpy as np
import pytest
import yaml

import metisfl
from metisfl.spec import parse_federation
from metisfl_controller.conductor.learners.dispatcher import Dispatcher
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.rounds.messages import Dispatch
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_learner import PartitionPlace, TrainingTask
from metisfl_learner.checks.ignored_settings import ParameterCheck
from metisfl_learner.context.parameters import Parameters
from metisfl_learner.learner import Progress
from metisfl_learner.tasks import execution
from tests.conformance import rounds
from tests.support.deployed import config_map_data, read_by_controller

pytest.importorskip("flwr", reason="needs the extra flower, in an environment of its own")

from flwr.app import Message, MetricRecord, RecordDict
from flwr.client import NumPyClient
from flwr.client.mod import secaggplus_mod
from flwr.clientapp import ClientApp
from flwr.clientapp.mod import fixedclipping_mod, message_size_mod

from metisfl_learner.adapters.flower import FlowerLearner, RecordedMessages, RecordedServer
from tests.support.faults import accepting, stops

START = [np.zeros(1)]
DEFAULTS = TrainingTask(round=1, epochs=1, batch_size=32, learning_rate=0.05, seed=1, max_rounds=9)


def app_that_adds(read, examples=500):
    """Return an app that adds `read(config, context)` to the model."""

    class Adds(NumPyClient):
        def __init__(self, node):
            self.node = node

        def fit(self, parameters, config):
            return [parameters[0] + read(config, self.node)], examples, {}

    return ClientApp(lambda context: Adds(context).to_client())


def site(parameters=(), **changes):
    return replace(rounds.context(), parameters=Parameters(parameters), **changes)


def trained(read, context=None, learner_class=FlowerLearner, server=None, **task):
    """Return the value that the client has read, and the warnings."""
    context = context or site()
    learner = learner_class(context, app_that_adds(read), START, server=server)
    result = learner.train(learner.initial_weights(), replace(DEFAULTS, **task))
    ParameterCheck(context, evaluates=False).after_training()
    return result.weights["0"].item(), context.warnings.messages


@pytest.mark.parametrize(
    "read",
    [
        lambda config, node: config["lr"],
        lambda config, node: node.run_config["lr"],
        lambda config, node: dict(config).get("lr", 4),
        lambda config, node: {**node.run_config}["lr"],
        lambda config, node: node.run_config.copy()["lr"],
        lambda config, node: asdict(node)["run_config"]["lr"],
        lambda config, node: RecordDict({"copy": config.copy()})["copy"]["lr"],
        lambda config, node: RecordDict({"copy": pickle.loads(pickle.dumps(config))})["copy"]["lr"],
        lambda config, node: pickle.loads(pickle.dumps(node.run_config))["lr"],
        lambda config, node: yaml.safe_load(yaml.safe_dump(node.run_config))["lr"],
    ],
)
def test_a_default_that_the_client_reads_stops_it_until_that_is_accepted(read):
    with stops("AppDiffers", "lr = 0.05"):
        trained(read)
    value, warnings = trained(read, accepting(site(), "AppDiffers"))
    assert (value, list(warnings)) == (0.05, ["AppDiffers"])


def test_the_clients_fallback_wins_only_over_a_value_that_nobody_chose():
    def read(config, node):
        return config.get("local_epochs", 4)

    assert trained(read) == (4, {})
    assert trained(read, epochs=2) == (2, {})
    assert trained(read, explicit_settings=("epochs",)) == (1, {})


def in_cluster(training):
    """Return the settings of the task that a controller in a pod sends."""
    federation = federation_with(training=training)
    return task_of(read_by_controller(config_map_data(federation)))


def federation_with(**spec):
    spec = {"learner": {"entrypoint": "a:B"}, "learnerGroups": [{"name": "site", "replicas": 2}], **spec}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}, "spec": spec}
    return parse_federation(document)


def task_of(configuration):
    specs = Specs(configuration, Mock(), Mock(), dict)
    parts = {field.name: MagicMock() for field in fields(Dispatcher)} | {"specs": specs}
    parts["privacy"].shared = parts["machine"].stages.step_rate = None
    parts["machine"].loss_masking.covers.return_value = False
    Dispatcher(**parts).send_task(Dispatch(TaskId.parse("a/1/train/0/site-0/1"), 1))
    _, message = parts["connections"].send.call_args.args
    task = execution._training(Mock(description=Mock(train_examples=100)), message, Progress())
    return {field.name: getattr(task, field.name) for field in fields(task)}


@pytest.mark.parametrize(
    ("name", "written", "default", "fallback"),
    [
        ("batch-size", {"batchSize": 32}, 32, 64),
        ("lr", {"learningRate": "0.05"}, 0.05, 0.5),
        ("proximal_mu", {"proximalMu": "0"}, 0, 0.5),
    ],
)
def test_a_default_that_the_user_may_have_written_replaces_the_fallback_and_is_named(name, written, default, fallback):
    def read(config, node):
        return 1 + config.get(name, fallback)

    task = in_cluster(written)
    value, warnings = trained(read, **task)
    assert (value, list(warnings)) == (pytest.approx(1 + default), ["DefaultSettingUsed"])
    assert f"{name} = {default}; set learner.parameters" in warnings["DefaultSettingUsed"]
    assert trained(lambda config, node: 1 + config[name] if name in config else 7, **task)[0] == value
    assert trained(lambda config, node: 1 + config.get(name, default), **task) == (value, {})
    assert trained(read, site({name: str(fallback)}), **in_cluster(written)) == (1 + fallback, {})
    assert trained(read, **task_of(Mock(federation=federation_with()))) == (1 + fallback, {})
    assert trained(read, **task_of(Mock(federation=federation_with(training=written)))) == (value, {})


def test_a_cluster_knows_whether_the_epochs_were_written():
    def read(config, node):
        return config.get("local-epochs", 4)

    assert trained(read, **in_cluster({})) == (4, {})
    assert trained(read, **in_cluster({"epochs": 1})) == (1, {})


def test_a_moved_app_keeps_its_values_in_a_cluster_without_a_warning():
    def read(config, node):
        return config["lr"] + config.get("batch-size", 64) + node.run_config.get("batch-size", 100)

    server = RecordedServer(train=RecordedMessages(configs={1: {"lr": 0.5}}), evaluate=None)
    assert trained(read, site({"lr": "0.5"}), server=server, **in_cluster({})) == (164.5, {})


@pytest.mark.parametrize("key", ["noise-scale", "noise_scale"])
def test_a_parameter_arrives_with_its_own_spelling_and_with_underscores(key):
    assert trained(lambda config, node: config.get(key, 0.5), site({"noise-scale": "3"})) == (3, {})


def test_parameters_and_fields_that_the_client_does_not_read_are_named():
    context = site({"weight_decai": "0.125", "lr": "2"})
    _, warnings = trained(lambda config, node: config["lr"], context, epochs=5, learning_rate=0.3, proximal_mu=0.1)
    assert warnings["ParameterNotRead"].endswith(": weight_decai")
    assert (
        'training.epochs has no effect, because the client does not read "local-epochs"' in warnings["SettingIgnored"]
    )
    assert "training.learningRate has no effect, because the parameter lr overrides it" in warnings["SettingIgnored"]
    assert "training.proximalMu has no effect" in warnings["SettingIgnored"]


@pytest.mark.parametrize(
    ("field", "name", "spelt"),
    [
        ("epochs", "local-epochs", "epochs"),
        ("batch_size", "batch-size", "batchSize"),
        ("learning_rate", "lr", "learningRate"),
    ],
)
def test_a_field_that_is_set_to_its_default_is_named_if_it_has_no_effect(field, name, spelt):
    def warnings(read, parameters):
        return trained(read, site(parameters), explicit_settings=(field,))[1]

    overridden = f"training.{spelt} has no effect, because the parameter {name} overrides it"
    assert warnings(lambda config, node: config[name], {name: "2"}) == {"SettingIgnored": overridden}
    assert warnings(lambda config, node: config[name], {name: str(getattr(DEFAULTS, field))}) == {}
    assert "does not read" in warnings(lambda config, node: 0, {})["SettingIgnored"]


def test_a_subclass_can_rename_the_settings():
    class Renames(FlowerLearner):
        def config(self, task):
            return {**super().config(task), "eta": task.learning_rate}

    assert trained(lambda config, node: config["eta"], learner_class=Renames, learning_rate=0.3) == (0.3, {})


def test_a_missing_key_names_the_parameter_to_set():
    with pytest.raises(KeyError, match=r"parameters: \{dataset-path: VALUE\}"):
        trained(lambda config, node: node.node_config["dataset-path"])


def test_parameters_win_in_the_node_config():
    def read(config, node):
        return node.node_config["partition-id"] / node.node_config["num-partitions"]

    assert trained(read, site(partition=PartitionPlace(1, 4))) == (0.25, {})
    assert trained(read, site({"partition-id": "6", "num-partitions": "10"})) == (0.6, {})


def test_an_empty_partition_id_lets_a_client_read_its_own_data():
    def read(config, node):
        is_simulated = "partition-id" in node.node_config or "num-partitions" in node.node_config
        return -1 if is_simulated else node.node_config["rows"]

    assert trained(read, site({"partition-id": "", "rows": "7"})) == (7, {})


@pytest.mark.parametrize(("parameter", "expected"), [("16", 16), ("128", 64)])
def test_a_moved_apps_setting_reaches_the_node_config_if_it_was_changed(parameter, expected):
    server = RecordedServer(train=RecordedMessages(configs={1: {"batch-size": 128}}), evaluate=None)
    context = site({"batch-size": parameter})
    assert trained(lambda config, node: node.node_config.get("batch-size", 64), context, server=server) == (
        expected,
        {},
    )


def test_each_site_has_its_own_node_id():
    sites = [site(partition=PartitionPlace(index, 3)) for index in range(3)]
    sites += [site(evaluator=True, learner_id=f"judge-{index}") for index in range(2)]
    assert len({trained(lambda config, node: node.node_id, each)[0] for each in sites}) == 5


def test_a_recorded_server_sends_only_its_own_keys():
    messages = RecordedMessages(configs={1: {"lr": 1.0}, 3: {"lr": 0.5}}, round_keys=["now"])
    server = RecordedServer(train=messages, evaluate=None)

    def read(config, node):
        return config["lr"] * config["now"] + config.get("local-epochs", 100) + node.run_config.get("lr", 1000)

    assert [trained(read, server=server, round=number) for number in (2, 7)] == [(1102, {}), (1103.5, {})]
    assert trained(read, site({"lr": "4"}), server=server)[0] == 1104


@pytest.mark.parametrize(
    ("parameters", "task", "source"),
    [({"lr": "4"}, {}, "the parameter lr"), ({}, {"learning_rate": 4.0}, "spec.training")],
)
def test_a_value_that_flattens_a_schedule_is_named(parameters, task, source):
    def run(later_rate):
        configs = {1: {"lr": 1.0, "decay": 1}, 3: {"lr": later_rate, "decay": 2}}
        server = RecordedServer(train=RecordedMessages(configs=configs), evaluate=None)
        return trained(lambda config, node: config["lr"], site(parameters), server=server, **task)

    assert f"{source} replaces the app's schedule of lr" in run(0.5)[1]["SettingIgnored"]
    assert run(1.0) == (4, {})


def test_mods_that_need_flowers_server_are_refused_with_their_replacement():
    with pytest.raises(ValueError, match=r"secaggplus_mod.*remove.*Masks"):
        FlowerLearner(site(), ClientApp(lambda context: None, mods=[message_size_mod, secaggplus_mod]), START)
    app = ClientApp()
    app.train(mods=[fixedclipping_mod])(lambda message, context: message)
    with pytest.raises(ValueError, match=r"fixedclipping_mod.*remove.*unit: Learner"):
        FlowerLearner(site(), app, START)


def app_that_scores_its_partition():
    app = ClientApp()

    @app.evaluate()
    def evaluate(message, context):
        context.node_config.get("data")
        metrics = MetricRecord({"part": context.node_config["partition-id"], "num-examples": 5})
        return Message(RecordDict({"metrics": metrics}), reply_to=message)

    return app


@pytest.mark.parametrize(
    ("parameters", "is_warned"),
    [({}, True), ({"data": "train.csv"}, True), ({"data": "test.csv"}, False), ({"partition-id": "9"}, False)],
)
def test_an_evaluator_that_divides_the_training_data_is_named(parameters, is_warned):
    context = site(parameters, evaluator=True)
    splitting = replace(context.tables.splitting, trained_on={"train.csv": True, "test.csv": False})
    context = replace(context, tables=replace(context.tables, splitting=splitting))
    FlowerLearner(context, app_that_scores_its_partition(), START)
    assert ("ExamplesRepeated" in context.warnings.messages) == is_warned


@pytest.mark.parametrize(
    "evaluate_fn",
    [
        lambda round, arrays: MetricRecord({"loss": arrays["0"].numpy().item()}),
        lambda round, arrays, config: (arrays[0].item(), {}),
    ],
)
def test_an_evaluator_runs_the_servers_function_instead_of_the_client(evaluate_fn):
    learner = FlowerLearner(site(evaluator=True), app_that_scores_its_partition(), START, evaluate_fn=evaluate_fn)
    assert learner.evaluate({"0": np.array([3.0])}).metrics == {"loss": 3}
    assert not learner.context.warnings.messages


@pytest.mark.slow
def test_a_simulation_knows_the_clients_work_and_tells_it_the_number_of_rounds(tmp_path):
    class Site(FlowerLearner):
        def __init__(self, context):
            app = app_that_adds(lambda config, node: node.run_config["num-server-rounds"] * config["local_epochs"])
            super().__init__(context, app, START)

    spec = {
        "learner": {"entrypoint": "unused:Unused", "parameters": {"local-epochs": "4"}},
        "termination": {"maxRounds": 3},
        "learnerGroups": [{"name": "site", "replicas": 2}],
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}, "spec": spec}
    result = metisfl.simulate(federation, Site, output=tmp_path, progress=False, workers=1)
    assert result.model["0"] == [3 * 3 * 4]
    assert not result.warnings
