"""What a Flower client gets as its settings and as its node, and what the learner says about them."""

import pickle
from dataclasses import asdict, replace

import numpy as np
import pytest
import yaml

import metisfl
from metisfl_learner import PartitionPlace, TrainingTask
from metisfl_learner.checks.ignored_settings import ParameterCheck
from metisfl_learner.context.parameters import Parameters
from tests.conformance import rounds

pytest.importorskip("flwr", reason="needs the extra flower, in an environment of its own")

from flwr.app import Message, MetricRecord, RecordDict
from flwr.client import NumPyClient
from flwr.client.mod import secaggplus_mod
from flwr.clientapp import ClientApp
from flwr.clientapp.mod import fixedclipping_mod, message_size_mod

from metisfl_learner.adapters.flower import FlowerLearner, RecordedMessages, RecordedServer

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
def test_a_default_that_the_client_reads_is_named(read):
    value, warnings = trained(read)
    assert (value, list(warnings)) == (0.05, ["DefaultSettingUsed"])
    assert "lr = 0.05" in warnings["DefaultSettingUsed"]


def test_the_clients_fallback_wins_only_over_a_value_that_nobody_chose():
    def read(config, node):
        return config.get("local_epochs", 4)

    assert trained(read) == (4, {})
    assert trained(read, epochs=2) == (2, {})
    assert trained(read, explicit_settings=("epochs",)) == (1, {})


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


@pytest.mark.parametrize(
    "server", [None, RecordedServer(train=RecordedMessages(configs={1: {"local_epochs": 4}}), evaluate=None)]
)
def test_an_earlier_controller_is_told_which_defaults_the_app_has_replaced(server):
    def reported(**task):
        context = site()
        assert trained(lambda config, node: config.get("local_epochs", 4), context, server=server, **task)[0] == 4
        return [(warning.reason, warning.settings) for warning in context.warnings.latest]

    assert reported(max_rounds=0) == [("AppSettingsUsed", ("epochs",))]
    assert reported() == []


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
    assert trained(read, site({"lr": "4"}), server=server) == (1104, {})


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
    assert ("HeldOutExamplesTrained" in context.warnings.messages) == is_warned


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
