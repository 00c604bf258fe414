"""`metisfl new --from` with small apps, against their own ServerApp in a plain loop."""

import copy
import sys
import textwrap
from contextlib import suppress
from dataclasses import replace
from importlib import import_module, invalidate_caches
from types import SimpleNamespace

import numpy as np
import pytest
import yaml
from click.testing import CliRunner

import metisfl
from metisfl.extensions import Update
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_cli.commands.new import new
from metisfl_driver.submission.files import select
from metisfl_driver.submission.project import Project
from metisfl_learner import TrainingTask
from tests.support.faults import accepting, stops

pytest.importorskip("flwr", reason="needs the extra flower, in an environment of its own")

from flwr.app import Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp

from metisfl_learner.adapters.flower import FlowerLearner, RecordedMessages, RecordedServer

PYPROJECT = """
[project]
dependencies = ["flwr[simulation]>=1.27", "flwr-datasets"]

[tool.flwr.app.components]
serverapp = "walk.server:app"
clientapp = "walk.client:app"

[tool.flwr.app.config]
num-server-rounds = 3
learning-rate = 0.25
optim.label = "7"

[tool.flwr.federations]
default = "local"
local.options.num-supernodes = 7
"""
CONFIG = {"num-server-rounds": 3, "learning-rate": 0.25, "optim.label": "7"}
ACCEPT = ("--accept", "AppDiffers")

STEP = """
import numpy as np
from flwr.app import ArrayRecord, Message, MetricRecord, RecordDict
from flwr.client import NumPyClient
from flwr.clientapp import ClientApp

def step(arrays, config, context):
    assert context.run_config["optim.label"] == "7"
    site = context.node_config["partition-id"]
    mu = config.get("proximal-mu", config.get("proximal_mu", 0))
    rate = config["lr"] * config.get("local-epochs", 2) / (1 + mu)
    targets = np.random.default_rng(site).normal(size=(2, 5)) * [[1], [0.01]]
    return [array + rate * (target - array) for array, target in zip(arrays, targets)], 10 + 7 * site
"""
CLIENTS = {
    "new": """
app = ClientApp()

@app.train()
def train(message, context):
    arrays, examples = step(message.content["arrays"].to_numpy_ndarrays(), message.content["config"], context)
    content = {"arrays": ArrayRecord(arrays), "metrics": MetricRecord({"num-examples": examples})}
    return Message(RecordDict(content), reply_to=message)
""",
    "old": """
class Client(NumPyClient):
    def __init__(self, node):
        self.node = node

    def fit(self, arrays, config):
        return *step(arrays, config, self.node), {}

app = ClientApp(lambda context: Client(context).to_client())
""",
}
SERVERS = {
    "new": """
import numpy as np
from flwr.app import ArrayRecord, ConfigRecord, Message, MetricRecord, RecordDict
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import *

app, versions, has_evaluate_fn = ServerApp(), [], {central}
{code}

def evaluate(round, arrays):
    versions.append(arrays.to_numpy_ndarrays())
    return MetricRecord({{"first": versions[-1][0][0].item(), "round": round}})

@app.main()
def main(grid, context):
    config = ConfigRecord({{"lr": context.run_config["learning-rate"] / 2}})
    strategy = {strategy}
    strategy.fraction_evaluate = 0
    initial = ArrayRecord([np.linspace(1, 2, 5), np.zeros(5)])
    rounds = context.run_config["num-server-rounds"]
    strategy.start(grid, initial, rounds, train_config=config, evaluate_fn=evaluate if has_evaluate_fn else None)
    {then}
""",
    "old": """
import numpy as np
from flwr.common import ndarrays_to_parameters
from flwr.server import ServerApp, ServerAppComponents, ServerConfig
from flwr.server.strategy import *

versions, has_evaluate_fn = [], {central}
{code}

def evaluate(round, arrays, config):
    versions.append(arrays)
    return 0.0, {{"first": arrays[0][0].item(), "round": round}}

def server_fn(context):
    common = dict(
        initial_parameters=ndarrays_to_parameters([np.linspace(1, 2, 5), np.zeros(5)]),
        on_fit_config_fn=lambda round: {{"lr": 0.25 if round < 3 else 0.125, "now": round}},
        evaluate_fn=evaluate if has_evaluate_fn else None,
        fraction_evaluate=0.0,
    )
    return ServerAppComponents(strategy={strategy}, config=ServerConfig(num_rounds=3))

app = ServerApp(server_fn=server_fn)
""",
}
HALVES = """
class Halves(FedAvg):
    def configure_train(self, server_round, arrays, config, grid):
        config["lr"] /= 2
        return super().configure_train(server_round, arrays, config, grid)
"""


@pytest.fixture
def move(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path, str(tmp_path / "moved")])

    def move(strategy, *options, api="new", code="", then="", settings="", client="", central=False):
        """The server has an `evaluate_fn` if it has no `code` of its own, or with `central`."""
        package = tmp_path / "app" / "walk"
        package.mkdir(parents=True, exist_ok=True)
        (package.parent / "pyproject.toml").write_text(PYPROJECT.replace("optim.label", f"{settings}\noptim.label"))
        (package.parent / "rows.csv").write_text("a,b\n1,2\n")
        (package / "__init__.py").touch()
        (package / "client.py").write_text(STEP + CLIENTS[api] + client)
        (package / "server.py").write_text(
            SERVERS[api].format(strategy=strategy, code=textwrap.dedent(code), then=then, central=central or not code)
        )
        moved = CliRunner().invoke(new, [str(tmp_path / "moved"), "--from", str(package.parent), *options])
        forget_app()
        return moved

    yield move
    forget_app()


def forget_app():
    invalidate_caches()
    for name in ("walk", "walk.client", "walk.server"):
        sys.modules.pop(name, None)


def in_flower(sites=7):
    """Return the model after the app's own server has trained it."""
    client, server = import_module("walk.client"), import_module("walk.server")
    nodes = {site + 2: Context(1, site + 2, {"partition-id": site}, RecordDict(), CONFIG) for site in range(sites)}

    def send_and_receive(messages, timeout=None):
        return [client.app(copy.deepcopy(each), nodes[each.metadata.dst_node_id]) for each in messages]

    def push_messages(messages):
        for number, message in enumerate(messages):
            vars(message.metadata)["_message_id"] = str(number)
        replies[:] = send_and_receive(messages)
        return [message.metadata.message_id for message in messages]

    replies = []
    grid = SimpleNamespace(
        run=SimpleNamespace(run_id=1),
        get_node_ids=lambda: list(nodes),
        send_and_receive=send_and_receive,
        push_messages=push_messages,
        pull_messages=lambda ids: replies,
    )
    server.has_evaluate_fn = True
    server.app(grid, Context(1, 1, {}, RecordDict(), CONFIG))
    return server.versions[-1]


def spec_in(folder):
    return yaml.safe_load((folder / "moved" / "federation.yaml").read_text())["spec"]


def slow(api, strategy):
    return pytest.param(api, strategy, marks=pytest.mark.slow)


@pytest.mark.parametrize(
    ("api", "strategy"),
    [
        ("new", "Halves()"),
        ("old", "FedYogi(**common)"),
        slow("new", "FedAvg()"),
        slow("new", "FedProx(proximal_mu=0.5)"),
        slow("new", "FedAvgM(server_learning_rate=0.8, server_momentum=0.5)"),
        slow("new", "FedAdagrad()"),
        slow("new", "FedAdam(eta=0.05, beta_2=0.9)"),
        slow("new", "FedYogi()"),
        slow("new", "FedMedian()"),
        slow("new", "FedTrimmedAvg(beta=0.2)"),
        slow("new", "Krum(num_malicious_nodes=1)"),
        slow("new", "MultiKrum(num_malicious_nodes=1, num_nodes_to_select=3)"),
        slow("old", "FedProx(proximal_mu=0.5, **common)"),
        slow("old", "Krum(num_malicious_clients=1, num_clients_to_keep=3, **common)"),
        slow("new", "Bulyan(num_malicious_nodes=1)"),
    ],
)
def test_a_moved_app_trains_as_it_did(move, tmp_path, api, strategy):
    moved = move(strategy, api=api, code=HALVES if "Halves" in strategy else "")
    assert moved.exit_code == 0, moved.output
    result = metisfl.simulate(tmp_path / "moved", output=tmp_path / "out", progress=False, workers=1)
    np.testing.assert_allclose(list(result.model.values()), in_flower(), atol=1e-6)
    assert not result.warnings


@pytest.mark.slow
def test_a_moved_app_runs_with_its_central_evaluation(move, tmp_path):
    move("FedAvg()", "--sites", "2")
    result = metisfl.run(tmp_path / "moved", output=tmp_path / "out", progress=False)
    expected = in_flower(sites=2)
    np.testing.assert_allclose(list(result.model.values()), expected, atol=1e-6)
    assert list(result.metrics["evaluators_first"])[-1] == pytest.approx(expected[0][0])
    assert list(result.metrics["evaluators_round"])[-1] == 3
    assert not result.warnings


@pytest.mark.parametrize("name", ["FedAdagrad", "FedAdam", "FedYogi", "MultiKrum", "Bulyan"])
def test_the_rules_have_flowers_defaults(name):
    defaults = getattr(import_module("metisfl.extensions.flower"), name).defaults
    strategy = getattr(import_module("flwr.serverapp.strategy"), name)()
    assert defaults == {key: getattr(strategy, key) for key in defaults}


def test_the_project_spells_out_the_settings_and_can_be_submitted(move, tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "net.yaml").write_text("width: 8")
    (tmp_path / "app" / "patient.json").write_text('{"age": 61}')
    moved = move("FedAvg(fraction_train=0.5)")
    assert "FedAvg for 3 rounds, each with 3 of 7 sites" in moved.output
    assert "may train differently" not in moved.output
    assert "flower_rule.py" not in moved.output
    spec = spec_in(tmp_path)
    assert spec["learner"]["parameters"] == {"lr": "0.125", "optim.label": "7"}
    assert spec["protocol"]["synchronous"] == {"quorumPercent": 1, "roundDeadlineSeconds": 3600}
    assert 2 < float(spec["selection"]["random"]["fraction"]) * 7 <= 3
    assert (tmp_path / "moved" / "rows.csv").read_text() == "a,b\n1,2\n"
    assert (tmp_path / "moved" / "requirements.txt").read_text() == "metisfl-operator[flower]\nflwr-datasets\n"
    sent = Project.read(tmp_path / "moved").selection.sent
    assert {"flower_learner.py", "pyproject.toml", "walk/client.py", "requirements.txt"} <= sent.keys()
    assert spec["learner"]["files"] == ["pyproject.toml", "net.yaml"]


SAVES = """
from pathlib import Path

def saving(strategy, context):
    open("logs/server.log", "w").close()
    for name in ("best.npy", "results/site.npy", "linked/old.npy", "new.npy", Path(__file__).with_name("beside.npy")):
        np.save(name, [1])
    np.save(context.run_config["absolute"], [1])
    return strategy
"""


def contents(*folders):
    return {path: path.is_file() and path.read_bytes() for folder in folders for path in folder.rglob("*")}


@pytest.mark.parametrize(("api", "strategy"), [("new", "FedAvg()"), slow("old", "FedAvg(**common)")])
def test_neither_the_move_nor_a_run_changes_the_original(move, tmp_path, monkeypatch, api, strategy):
    app, elsewhere, project = tmp_path / "app", tmp_path / "elsewhere", tmp_path / "moved"
    for name in (
        "app/logs/server.log",
        "app/best.npy",
        "app/results/site.npy",
        "app/private.json",
        "elsewhere/old.npy",
    ):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("last week")
    (app / "linked").symlink_to(elsewhere)
    (app / "loop").symlink_to(app)
    (app / ".gitignore").write_text("results\n*.json\n")
    before = contents(app, elsewhere)

    moved = move(
        f"saving({strategy}, context)",
        "--sites",
        "2",
        api=api,
        code=SAVES,
        settings=f'absolute = "{app}/best.npy"',
        central=True,
    )
    assert moved.exit_code == 0, moved.output
    written_by_fixture = ("pyproject.toml", "rows.csv", "walk", "walk/__init__.py", "walk/client.py", "walk/server.py")
    after_move = contents(app, elsewhere)
    assert after_move.keys() - before.keys() == {app / name for name in written_by_fixture}
    assert before.items() <= after_move.items()
    assert sorted(tmp_path.iterdir()) == [app, elsewhere, project]
    assert (project / "best.npy").read_text() == "last week"
    assert "private.json" not in select(project).sent

    monkeypatch.chdir(project)
    result = metisfl.simulate(project, output=tmp_path / "out", progress=False, workers=1)
    assert np.load(project / "linked" / "old.npy") == [1]
    assert contents(app, elsewhere) == after_move
    assert "AppFilesShared" not in [warning.reason for warning in result.warnings]

    monkeypatch.chdir(app)
    with pytest.raises(RuntimeError, match="start it in the moved project's folder"):
        exec((project / "flower_learner.py").read_text(), {})


@pytest.mark.parametrize(("folder", "expected"), [("moved", "links to them"), ("app", "start the run in")])
def test_an_earlier_project_is_told_that_it_can_write_to_the_original(
    move, tmp_path, monkeypatch, make_context, folder, expected
):
    move("FedAvg()")
    (tmp_path / "moved" / "rows.csv").unlink()
    (tmp_path / "moved" / "rows.csv").symlink_to(tmp_path / "app" / "rows.csv")
    wrapper = {"__name__": __name__}
    exec((tmp_path / "moved" / "flower_learner.py").read_text(), wrapper)
    monkeypatch.chdir(tmp_path / folder)
    with stops("AppFilesShared", expected):
        wrapper["MyLearner"](make_context())


EVERY_OTHER = """
from walk.client import rows

class EveryOther(FedAvg):
    def configure_evaluate(self, server_round, *arguments, **named):
        self.fraction_evaluate = server_round % 2
        return super().configure_evaluate(server_round, *arguments, **named)

def counting(evaluate):
    def with_rows(*arguments):
        result = evaluate(*arguments)
        (result[1] if isinstance(result, tuple) else result)["rows"] = len(rows(0, 1))
        return result
    return with_rows
"""
STATEFUL = """
parts, plain_step = [], step

def rows(index, count):
    parts[:] = parts or np.array_split(np.arange(12), count)
    return parts[index % len(parts)]

def step(arrays, config, context):
    rows(context.node_config["partition-id"], 3)
    seen = context.state.get("seen", {"calls": 0})["calls"]
    return plain_step([array + seen for array in arrays], config, context)

def score(context):
    context.state.setdefault("seen", MetricRecord({"calls": 0}))["calls"] += 1
    return 0.5

if "Client" in globals():
    Client.evaluate = lambda self, arrays, config: (score(self.node), 5, {})
else:
    @app.evaluate()
    def evaluate(message, context):
        metrics = MetricRecord({"loss": score(context), "num-examples": 5})
        return Message(RecordDict({"metrics": metrics}), reply_to=message)
"""


@pytest.mark.parametrize(("api", "strategy"), [("new", "EveryOther()"), slow("old", "EveryOther(**common)")])
def test_state_and_central_metrics_are_those_of_flower(move, tmp_path, api, strategy):
    moved = move(strategy, "--sites", "3", *ACCEPT, api=api, code=EVERY_OTHER, client=STATEFUL, central=True)
    assert moved.exit_code == 0, moved.output
    with (tmp_path / "moved" / "walk" / "server.py").open("a") as server:
        server.write("evaluate = counting(evaluate)\n")
    result = metisfl.simulate(tmp_path / "moved", output=tmp_path / "out", progress=False, workers=1)
    np.testing.assert_allclose(list(result.model.values()), in_flower(sites=3), atol=1e-6)
    assert set(result.metrics["evaluators_rows"]) == {12}


HALVES_LATER = HALVES.replace("/= 2", "/= 1 if server_round % 5 else 2")


@pytest.mark.parametrize(("strategy", "has_schedule"), [("Halves()", True), ("FedAvg()", False)])
def test_a_run_that_outlasts_the_recorded_schedule_is_told_so(move, tmp_path, make_context, strategy, has_schedule):
    assert ("the schedule after round 3" in move(strategy, code=HALVES_LATER).output) == has_schedule
    wrapper = {"__name__": "walk.client"}
    exec((tmp_path / "moved" / "flower_learner.py").read_text(), wrapper)
    learner = wrapper["MyLearner"](accepting(make_context(), "AppDiffers"))
    for rounds in (3, 20):
        task = TrainingTask(round=1, epochs=1, batch_size=32, learning_rate=0.05, seed=1, max_rounds=rounds)
        learner.train(learner.initial_weights(), task)
        assert ("AppDiffers" in learner.context.warnings.messages) == (has_schedule and rounds > 3)


OWN_MEAN = """
class Own(FedAvg):
    def aggregate_train(self, server_round, replies):
        return super().aggregate_train(server_round, list(replies)[1:])
"""


@pytest.mark.parametrize(
    ("strategy", "options", "expected"),
    [
        ("Own()", {"code": OWN_MEAN}, "changes the model otherwise than FedAvg"),
        ("FedAvg()", {"then": "FedMedian().start(grid, initial)"}, "may start a strategy again"),
        ("Halves(fraction_train=0.5)", {"code": HALVES}, "sites are selected at random"),
        ("Bulyan(num_malicious_clients=1, to_keep=0, **common)", {"api": "old"}, "may choose other updates"),
    ],
)
def test_what_may_change_the_training_stops_the_move_and_every_run_until_it_is_accepted(
    move, tmp_path, make_context, strategy, options, expected
):
    refused = move(strategy, "--no-own-aggregation", **options)
    assert refused.exit_code == 1
    assert expected in refused.output
    assert "add --accept AppDiffers" in refused.output
    assert not (tmp_path / "moved").exists()

    moved = move(strategy, "--no-own-aggregation", *ACCEPT, **options)
    assert expected in moved.output.partition("may train differently")[2]
    assert spec_in(tmp_path)["accept"] == ["AppDiffers"]
    wrapper = {"__name__": __name__}
    exec((tmp_path / "moved" / "flower_learner.py").read_text(), wrapper)
    with stops("AppDiffers", expected):
        wrapper["MyLearner"](make_context())


OWN_CODE = {
    "new": """
class Own({base}):
    rate, best = 1.0, 0.0

    def configure_train(self, server_round, arrays, config, grid):
        config["lr"] = self.rate
        return super().configure_train(server_round, arrays, config, grid) if self.rate else []

    def aggregate_train(self, server_round, replies):
        arrays, metrics = super().aggregate_train(server_round, replies)
        if arrays is not None:
            model = arrays.to_numpy_ndarrays()
            {after_training}
            arrays = ArrayRecord(model)
        return arrays, metrics

    def aggregate_evaluate(self, server_round, replies):
        metrics = super().aggregate_evaluate(server_round, replies)
        {after_evaluation}
        return metrics

def evaluating(strategy):
    start = strategy.start
    def with_evaluation(*arguments, **named):
        strategy.fraction_evaluate = 1
        return start(*arguments, **named)
    strategy.start = with_evaluation
    return strategy
""",
    "old": """
from flwr.common import parameters_to_ndarrays

class Own({base}):
    rate, best = 1.0, 0.0

    def configure_fit(self, server_round, parameters, client_manager):
        self.fraction_evaluate, self.on_fit_config_fn = 1, lambda round: {{"lr": self.rate}}
        return super().configure_fit(server_round, parameters, client_manager) if self.rate else []

    def aggregate_fit(self, server_round, results, failures):
        parameters, metrics = super().aggregate_fit(server_round, results, failures)
        model = parameters_to_ndarrays(parameters)
        {after_training}
        return ndarrays_to_parameters(model), metrics

    def aggregate_evaluate(self, server_round, results, failures):
        metrics = results[0][1].metrics
        {after_evaluation}
        return super().aggregate_evaluate(server_round, results, failures)
""",
}
WORSE = "worse = metrics.get('dice', 1) < self.best; self.best = metrics.get('dice', 1); "


@pytest.mark.parametrize("api", ["new", "old"])
@pytest.mark.parametrize(
    ("base", "after_training", "after_evaluation", "expected"),
    [
        ("FedAvg", "np.save('model.npy', model[0])", "print(metrics['dice'], metrics['f1'])", None),
        ("FedYogi", "pass", "pass", None),
        ("FedAvg", "pass", WORSE + "self.rate /= 1 + worse", "lr does not follow the results"),
        ("FedAvg", "pass", WORSE + "self.rate *= not worse", "may stop early"),
        ("FedAvg", "model[0] = np.clip(model[0], -3, 3)", "pass", "changes the model otherwise than FedAvg"),
        ("FedYogi", "self.eta /= 2", "pass", "changes the model otherwise than FedYogi"),
        ("FedAvg", "pass", "metrics['report'].split()", "with made-up results, it raised AttributeError"),
    ],
)
def test_own_server_code_is_named_unless_it_has_no_effect(move, api, base, after_training, after_evaluation, expected):
    code = OWN_CODE[api].format(base=base, after_training=after_training, after_evaluation=after_evaluation)
    options = ["--no-own-aggregation"] if "otherwise" in (expected or "") else []
    moved = move("evaluating(Own())" if api == "new" else "Own(**common)", *options, *ACCEPT, api=api, code=code)
    assert ("flower_rule.py" in moved.output) == ("raised" in (expected or ""))
    assert moved.exit_code == 0, moved.output
    differences = moved.output.partition("may train differently")[2].partition("wrote")[0].splitlines()[1:]
    assert [expected in line for line in differences] == ([True] if expected else []), differences


MOMENTUM = """
step = sum(old - new for old, new in zip(self.before, model)).std()
self.history.append(step)
model = [old + np.clip(new - old, -0.1, 0.1) / len(self.history) for old, new in zip(self.before, model)]
self.before, self.rate = model, 0.5 / (1 + step)
""".strip().replace("\n", "; ")
KEEPS_MODEL = """
import threading

def keeping(strategy, initial):
    strategy.before, strategy.history, strategy.lock = initial, [], threading.Lock()
    return strategy
"""


def with_own_aggregation(move, api, after_training, after_evaluation="pass", sites="3"):
    code = OWN_CODE[api].format(base="FedAvg", after_training=after_training, after_evaluation=after_evaluation)
    code = code.replace("self.fraction_evaluate, self.on_fit_config_fn = 1,", "self.on_fit_config_fn =")
    strategy = f"keeping(Own({'**common' if api == 'old' else ''}), [np.linspace(1, 2, 5), np.zeros(5)])"
    moved = move(strategy, "--sites", sites, *ACCEPT, api=api, code=code + KEEPS_MODEL)
    assert moved.exit_code == 0, moved.output
    return moved


@pytest.mark.slow
@pytest.mark.parametrize("api", ["new", "old"])
def test_the_apps_own_aggregation_is_run_also_after_a_resume(move, tmp_path, monkeypatch, api):
    moved = with_own_aggregation(move, api, MOMENTUM)
    assert "may train differently" not in moved.output
    assert "excludes masks" in moved.output
    assert "must allow lr in receivedValues" in moved.output
    monkeypatch.chdir(tmp_path / "moved")
    options = {"output": tmp_path / "out", "progress": False, "workers": 1}
    metisfl.simulate(tmp_path / "moved", overrides={"termination.maxRounds": 1}, **options)
    result = metisfl.simulate(tmp_path / "moved", resume=True, **options)
    np.testing.assert_allclose(list(result.model.values()), in_flower(sites=3), atol=1e-6)
    assert not result.warnings


@pytest.mark.slow
def test_the_apps_own_aggregation_is_run_by_a_real_controller(move, tmp_path, monkeypatch):
    with_own_aggregation(move, "old", MOMENTUM, sites="2")
    monkeypatch.chdir(tmp_path / "moved")
    result = metisfl.run(tmp_path / "moved", output=tmp_path / "out", progress=False)
    np.testing.assert_allclose(list(result.model.values()), in_flower(sites=2), atol=1e-6)
    assert not result.warnings


@pytest.mark.parametrize("api", ["new", "old"])
@pytest.mark.parametrize(
    ("after_training", "expected"),
    [
        ("model[0] = np.clip(model[0], -3, 3)", None),
        ("Own.best += 1; model[0] /= Own.best", "a resume or a restart of the controller loses"),
        ("model[0] += np.random.default_rng().random()", "depends on evaluations, chance"),
    ],
)
def test_what_the_rule_cannot_repeat_is_named(move, api, after_training, expected):
    moved = with_own_aggregation(move, api, after_training)
    assert "sites need no receivedValues" in moved.output
    differences = moved.output.partition("may train differently")[2].partition("wrote")[0].splitlines()[1:]
    assert [expected in line for line in differences] == ([True] if expected else []), differences


CONTROL = {
    "new": """
class Own(FedAvg):
    control = np.zeros(5)

    def configure_train(self, server_round, arrays, config, grid):
        config["control"] = self.control.tobytes()
        if self.control.any():
            config["later"] = self.control[:1].tobytes()
        return super().configure_train(server_round, arrays, config, grid)

    def aggregate_train(self, server_round, replies):
        self.control = self.control + np.mean([list(each.content["metrics"]["drift"]) for each in replies], axis=0)
        return super().aggregate_train(server_round, replies)
""",
    "old": """
class Own(FedAvg):
    control = np.zeros(5)

    def configure_fit(self, server_round, parameters, client_manager):
        later = {"later": self.control[:1].tobytes()} if self.control.any() else {}
        self.on_fit_config_fn = lambda round: {"lr": 0.1, "control": self.control.tobytes(), **later}
        return super().configure_fit(server_round, parameters, client_manager)

    def aggregate_fit(self, server_round, results, failures):
        self.control = self.control + np.mean([np.frombuffer(each.metrics["drift"]) for _, each in results], axis=0)
        return super().aggregate_fit(server_round, results, failures)
""",
}
CONTROLLED = """
plain_step, drift = step, np.linspace(0, 1, 5)

def step(arrays, config, context):
    control = np.frombuffer(config["control"]) + np.frombuffer(config.get("later", bytes(8)))
    return plain_step([array + control for array in arrays], config, context)

MetricRecord = lambda metrics, record=MetricRecord: record({**metrics, "drift": drift.tolist()})
if "Client" in globals():
    Client.fit = lambda self, arrays, config: (*step(arrays, config, self.node), {"drift": drift.tobytes()})
"""


@pytest.mark.parametrize(("api", "strategy"), [("old", "Own(**common)"), slow("new", "Own()")])
def test_a_config_that_needs_real_results_reaches_the_clients(move, tmp_path, monkeypatch, api, strategy):
    moved = move(strategy, "--sites", "2", api=api, code=CONTROL[api], client=CONTROLLED)
    assert "which may be control, lr" in moved.output
    assert "may train differently" not in moved.output
    monkeypatch.chdir(tmp_path / "moved")
    options = {"output": tmp_path / "out", "progress": False, "workers": 1}
    result = metisfl.simulate(tmp_path / "moved", overrides={"termination.maxRounds": 5}, **options)
    server = tmp_path / "moved" / "walk" / "server.py"
    server.write_text(server.read_text().replace("num_rounds=3", "num_rounds=5"))
    monkeypatch.setitem(CONFIG, "num-server-rounds", 5)
    np.testing.assert_allclose(list(result.model.values()), in_flower(sites=2), atol=1e-6)
    assert not result.warnings


@pytest.mark.parametrize("api", ["new", "old"])
@pytest.mark.parametrize(
    ("after_evaluation", "options", "expected"),
    [
        ("pass", [], None),
        (WORSE + "self.rate /= 1 + worse", [], "lr does not follow the results"),
        ("pass", ["--no-own-aggregation"], "its config, model and number of rounds do not follow any results"),
    ],
)
def test_an_aggregation_that_needs_real_results_is_named_only_if_it_is_not_run(
    move, api, after_evaluation, options, expected
):
    code = OWN_CODE[api].format(base="FedAvg", after_training="len(0)", after_evaluation=after_evaluation)
    moved = move("evaluating(Own())" if api == "new" else "Own(**common)", *options, *ACCEPT, api=api, code=code)
    assert ("flower_rule.py" in moved.output) == (not options)
    differences = moved.output.partition("may train differently")[2].partition("wrote")[0].splitlines()[1:]
    assert [expected in line for line in differences] == ([True] if expected else []), differences


REACTS = """
class Own(FedAvg):
    counts = []

    def configure_fit(self, server_round, parameters, client_manager):
        pairs = super().configure_fit(server_round, parameters, client_manager)
        return {requests} if self.counts else pairs

    def aggregate_fit(self, server_round, results, failures):
        self.counts = list(results[0][1].metrics["counts"])
        return super().aggregate_fit(server_round, results, failures)
"""


def test_the_rule_refuses_a_config_for_each_client_that_only_real_results_cause(move, tmp_path):
    requests = "[(client, type(each)(parameters, {'lr': client.node_id})) for client, each in pairs]"
    move("Own(**common)", api="old", code=REACTS.format(requests=requests))
    model, updates, rule = first_round(tmp_path)
    with pytest.raises(ValueError, match="sends each client another config"):
        rule().aggregate(model, updates)


def test_the_model_stays_in_a_round_in_which_the_strategy_asks_nobody(move, tmp_path):
    move("Own(**common)", api="old", code=REACTS.format(requests="[]"))
    model, updates, rule = first_round(tmp_path)
    first, second = rule(), rule(round=2)
    second.state = first.state
    aggregated = second.aggregate(first.aggregate(model, updates), updates)
    np.testing.assert_allclose(list(aggregated.values()), [array + 1 for array in model.values()])


def first_round(folder):
    """Return the initial model, an update that adds 1 to it, and the class of the project's rule."""
    module = {"__name__": __name__}
    exec((folder / "moved" / "flower_rule.py").read_text(), module)
    model = dict(metisfl.read_model(folder / "moved" / "initial.safetensors"))
    return model, [Update("site-0", dict.fromkeys(model, 1.0), values={"counts": np.ones(2)})], module["MyRule"]


PREPARES = """
import os, shutil

def preparing(strategy):
    {start}
    strategy.evaluate_fn = None
    return strategy
"""
CLEARS = "shutil.rmtree('state', ignore_errors=True); os.mkdir('state')"
EMPTIES = "os.makedirs('state', exist_ok=True); [os.remove(f'state/{name}') for name in os.listdir('state')]"
COUNTS_IN_FILES = """
from pathlib import Path
plain_step = step

def step(arrays, config, context):
    with Path("state", str(context.node_config["partition-id"])).open("a") as file:
        file.write("x")
        return plain_step([array + file.tell() for array in arrays], config, context)
"""


@pytest.mark.slow
def test_the_server_clears_the_clients_files_before_they_train(move, tmp_path, monkeypatch):
    code = PREPARES.format(start=CLEARS)
    move("preparing(FedAvg(**common))", *ACCEPT, "--sites", "2", api="old", code=code, client=COUNTS_IN_FILES)
    monkeypatch.chdir(tmp_path / "moved")
    (tmp_path / "moved" / "state" / "0").write_text("an earlier run")
    result = metisfl.run(tmp_path / "moved", output=tmp_path / "out", progress=False)
    assert (tmp_path / "moved" / "state" / "0").read_text() == "xxx"
    assert "a resume deletes them again, and other machines keep theirs" in str(result.warnings)
    with (tmp_path / "moved" / "walk" / "server.py").open("a") as server:  # The plain loop reads `versions`.
        server.write(f"def preparing(strategy):\n    {CLEARS}\n    return strategy\n")
    np.testing.assert_allclose(list(result.model.values()), in_flower(sites=2), atol=1e-6)


@pytest.mark.parametrize(
    ("start", "options", "expected", "has_folder"),
    [
        (EMPTIES, [], "deletes files in state/ when it starts, but here a resume", True),
        (EMPTIES, ["--no-own-aggregation"], "a new run keeps them, and the evaluator deletes them", True),
        ("os.makedirs('state', exist_ok=True); open('state/log', 'w').close()", [], "", True),
        ("os.mkdir('state')", [], "", False),
        ("os.path.exists('rows.csv') and os.remove('rows.csv')", [], "", False),
    ],
)
def test_only_a_server_that_deletes_files_at_its_start_is_named(move, tmp_path, start, options, expected, has_folder):
    moved = move("preparing(FedAvg())", *options, *ACCEPT, code=PREPARES.format(start=start), central=True)
    differences = moved.output.partition("may train differently")[2]
    assert expected in differences
    assert ("deletes files" in differences) == bool(expected)
    assert (tmp_path / "moved" / "state").is_dir() == has_folder
    assert not list((tmp_path / "moved").rglob("metisfl-marker"))


FROM_SCRATCH = """
from flwr.common import FitIns, parameters_to_ndarrays

class Scratch(Strategy):
    def __init__(self):
        self.model = [np.random.default_rng().normal(size=5), np.array(0), np.ones(5, np.float32)]

    def initialize_parameters(self, client_manager):
        return ndarrays_to_parameters(self.model)

    def configure_fit(self, server_round, parameters, client_manager):
        return [(client, FitIns(parameters, {"lr": 0.1})) for client in client_manager.all().values()]

    def aggregate_fit(self, server_round, results, failures):
        best = max(results, key=lambda result: result[1].metrics["val-score"])[1]
        share, trained = best.metrics["val-score"], parameters_to_ndarrays(best.parameters)
        self.model = [old + share * (new - old) for old, new in zip(self.model, trained)]
        return ndarrays_to_parameters(self.model), {}

    configure_evaluate = aggregate_evaluate = lambda *_, **__: []
    evaluate = lambda *_, **__: None
"""


def test_a_strategy_from_scratch_gets_the_projects_initial_model_and_its_own_names_of_metrics(move, tmp_path):
    moved = move("Scratch()", api="old", code=FROM_SCRATCH)
    assert "may train differently" not in moved.output
    rule = {"__name__": __name__}
    exec((tmp_path / "moved" / "flower_rule.py").read_text(), rule)
    initial = metisfl.read_model(tmp_path / "moved" / "initial.safetensors")
    model = {name: initial[name] for name in ("0", "2")}
    updates = [
        Update(f"site-{site}", dict.fromkeys(model, change), metrics={"val_score": score})
        for site, (change, score) in enumerate([(2.0, 0.1), (4.0, 0.9), (6.0, 0.5)])
    ]
    aggregated = rule["MyRule"]().aggregate(model, updates)
    np.testing.assert_allclose(list(aggregated.values()), [array + 0.9 * 4 for array in model.values()], 1e-6)


SCORES = """
@app.evaluate()
def evaluate(message, context):
    metrics = {"loss": context.node_config["partition-id"] ** 2, "num-examples": 5}
    metrics["asked"] = message.content["config"]["server-round"]
    return Message(RecordDict({"metrics": MetricRecord(metrics)}), reply_to=message)
"""


@pytest.mark.slow
@pytest.mark.parametrize("train", [metisfl.simulate, metisfl.run])
def test_all_sites_evaluate_although_only_some_train(move, tmp_path, train):
    code = "class Half(FedAvg):\n    fraction_evaluate = property(lambda self: 1.0, lambda self, value: None)"
    moved = move("Half(fraction_train=0.5)", "--sites", "4", code=code, client=SCORES)
    assert "fraction_evaluate" not in moved.output
    result = train(tmp_path / "moved", output=tmp_path / "out", progress=False)
    assert list(result.metrics["loss"]) == pytest.approx([(0 + 1 + 4 + 9) / 4] * 3)
    assert list(result.metrics["asked"]) == pytest.approx([1, 2, 3])


FAILS = """
plain_step = step

def step(arrays, config, context):
    if context.node_config["partition-id"] == 2:
        raise RuntimeError("this site drops out")
    return plain_step(arrays, config, context)
"""


@pytest.mark.slow
@pytest.mark.parametrize("train", [metisfl.simulate, metisfl.run])
def test_a_run_goes_on_without_a_client_that_always_fails(move, tmp_path, train):
    move("FedAvg()", "--sites", "3", client=FAILS)
    result = train(tmp_path / "moved", output=tmp_path / "out", progress=False)
    np.testing.assert_allclose(list(result.model.values()), in_flower(sites=2), atol=1e-6)


OWN_LOOP = """
import time
from pathlib import Path

class Own(FedAvg):
    def start(self, grid, initial_arrays, num_rounds=3, timeout=60, train_config=None, evaluate_fn=None):
        Path(time.strftime("%H-%M-%S")).mkdir()
        arrays = ArrayRecord([*initial_arrays.to_numpy_ndarrays(), np.array(0), np.ones(2, np.float16)])
        initial_arrays = arrays = arrays if len(initial_arrays) == 2 else initial_arrays
        for round in range(1, num_rounds + 1):
            replies = grid.send_and_receive(messages=self.configure_train(round, arrays, train_config, grid))
            arrays, metrics = self.aggregate_train(round, replies)
            if metrics["accuracy"] > {target}:
                break
"""


@pytest.mark.parametrize(("target", "expected"), [(0.5, "may stop early"), (2, "")])
def test_a_strategy_with_its_own_loop_is_named_only_if_it_stops_early(move, target, expected):
    moved = move("Own()", *ACCEPT, code=OWN_LOOP.format(target=target))
    assert moved.exit_code == 0, moved.output
    differences = moved.output.partition("may train differently")[2]
    assert expected in differences
    assert bool(differences) == bool(expected), differences


def test_an_evaluate_fn_that_changes_the_config_is_named(move):
    code = """
    def slowing(strategy):
        def start(grid, initial, rounds, train_config, evaluate_fn):
            def central(round, arrays):
                train_config["lr"] /= 2 if round else 1
            FedAvg.start(strategy, grid, initial, rounds, train_config=train_config, evaluate_fn=central)
        return type("Holder", (), {"start": staticmethod(start)})
    """
    assert "lr does not follow" in move("slowing(FedAvg())", code=code).output


@pytest.mark.parametrize(("has_landlock", "expected"), [(True, "outside the app's folder"), (False, "was not tried")])
def test_made_up_models_are_not_saved_outside_the_copy(move, tmp_path, monkeypatch, has_landlock, expected):
    if not has_landlock:
        monkeypatch.setattr("metisfl_site.confinement.landlock.supported", lambda: (0, 0))
    (tmp_path / "model.npy").write_text("last week")
    saving = f"np.save('{tmp_path}/model.npy', model[0])"
    code = OWN_CODE["new"].format(base="FedAvg", after_training=saving, after_evaluation="pass")
    assert expected in move("Own()", code=code).output
    assert (tmp_path / "model.npy").read_text() == "last week"


def test_a_server_that_only_reads_outside_the_copy_is_not_named(move, tmp_path):
    (tmp_path / "labels.txt").write_text("a b")
    reading = f"open('{tmp_path}/labels.txt').close(); import tempfile; tempfile.TemporaryFile().close()"
    code = OWN_CODE["new"].format(base="FedAvg", after_training=reading, after_evaluation="pass")
    moved = move("Own()", code=code, settings=f'data = "{tmp_path}"')
    assert moved.exit_code == 0, moved.output
    assert "may train differently" not in moved.output


FOR_EACH = """
class ForEach(FedAvg):
    def configure_train(self, server_round, arrays, config, grid):
        contents = {node: {"arrays": arrays, "config": ConfigRecord({"lr": 1 / node})} for node in grid.get_node_ids()}
        return [Message(RecordDict(content), node, "train") for node, content in contents.items()]
"""


@pytest.mark.parametrize(
    ("strategy", "options", "expected"),
    [
        ("QFedAvg(client_learning_rate=0.1)", {}, "QFedAvg has no counterpart"),
        ("DifferentialPrivacyServerSideFixedClipping(FedAvg(), 1.0, 1.0, 7)", {}, "unit: Learner"),
        ("ForEach()", {"code": FOR_EACH}, "sends each client another config"),
        ("ForEach()", {"code": FOR_EACH.replace('"config":', '"control":')}, "record 'control' besides the model"),
        ("ForEach()", {"code": FOR_EACH.replace(": arrays,", ": ArrayRecord(),")}, "another model than the global one"),
        ("grid.send_and_receive([])", {}, "does not train by calling start()"),
        ("FedAvg(min_available_clients=9, **common)", {"api": "old"}, "waits for 9 nodes; set --sites"),
        ("open('test.csv')", {}, "FileNotFoundError"),
    ],
)
def test_an_app_that_cannot_train_as_it_did_is_refused(move, tmp_path, strategy, options, expected):
    moved = move(strategy, **options)
    assert moved.exit_code == 1
    assert expected in moved.output
    assert not (tmp_path / "moved").exists()


def simulated(tmp_path, monkeypatch):
    """Return the model of the moved project."""
    monkeypatch.chdir(tmp_path / "moved")
    return list(metisfl.simulate(".", output=tmp_path / "out", progress=False, workers=1).model.values())


TRUSTED = """
plain_step, MetricRecord = step, lambda metrics, record=MetricRecord: record({**metrics, "trust": trust})

def step(arrays, config, context):
    global trust
    trust = (1.9, 2, 0.4)[context.node_config["partition-id"]]
    return plain_step(arrays, config, context)
"""


def test_weights_that_are_fractions_are_those_of_flower(move, tmp_path, monkeypatch):
    moved = move("FedAvg(weighted_by_key='trust')", "--sites", "3", client=TRUSTED)
    assert "trust as the weight of metrics" in moved.output
    np.testing.assert_allclose(simulated(tmp_path, monkeypatch), in_flower(3))


def test_a_weight_that_a_built_in_rule_would_round_stops_the_client(move, tmp_path, make_context):
    move("FedAvg(weighted_by_key='trust')", "--no-own-aggregation", client=TRUSTED)
    wrapper = {"__name__": "walk.client"}
    exec((tmp_path / "moved" / "flower_learner.py").read_text(), wrapper)
    learner = wrapper["MyLearner"](make_context())
    with stops("AppDiffers", '"trust" is not a whole number'):
        learner.train(learner.initial_weights(), TrainingTask(1, 1, 32, 0.05, seed=1))


@pytest.mark.parametrize("kind", ["train", "evaluate"])
def test_metrics_with_a_weight_that_is_a_fraction_stop_the_client(make_context, kind):
    app = ClientApp()

    def reply(message, context):
        metrics = MetricRecord({"num-examples": 40, "trust": 0.25, "loss": 2.0})
        return Message(RecordDict({"arrays": message.content["arrays"], "metrics": metrics}), reply_to=message)

    getattr(app, kind)()(reply)
    keys = ("arrays", "config", "trust")
    server = RecordedServer(train=RecordedMessages(), evaluate=RecordedMessages(), record_keys=keys)

    def result(context):
        learner = FlowerLearner(context, app, {"w": np.ones(2)}, server=server)
        if kind == "evaluate":
            return learner.evaluate(learner.initial_weights())
        context.timeline.enter(pb.Task(kind=pb.TASK_KIND_TRAIN, round=1, instruction=pb.Instruction()))
        return learner.train(learner.initial_weights(), TrainingTask(1, 1, 32, 0.05, seed=1))

    with stops("AppDiffers", "its metrics are weighted otherwise"):
        result(make_context())
    accepted = result(accepting(make_context(), "AppDiffers"))
    assert accepted.examples == 40
    assert kind == "train" or accepted.metrics == {"loss": 2.0}


READS_RECORDS = """
class Own(FedAvg):
    def aggregate_train(self, server_round, replies):
        total = [np.zeros(5), np.zeros(5)]
        for reply in replies:
            own, held_out, notes = (reply.content[name] for name in ("training", "held-out", "notes"))
            factor = own["loss"] + held_out["loss"] + np.isnan(own["auc"]) + notes["raw"][0] + sum(notes["list"])
            factor += (notes["texts"], notes["blobs"]) == (["é", ""], [bytes(2), b"a"])
            masked = reply.content["model"].to_numpy_ndarrays() * reply.content["mask"]["kept"].numpy()
            total += masked * factor / 50
        return ArrayRecord(list(total)), None
"""
NAMES_RECORDS = """
from flwr.app import Array, ConfigRecord

def RecordDict(usual, records=RecordDict):
    return records({
        "model": usual["arrays"],
        "training": MetricRecord({**usual["metrics"], "loss": 1.0, "auc": float("nan")}),
        "held-out": MetricRecord({"loss": 2.5}),
        "notes": ConfigRecord({"raw": bytes([3]), "list": [1, 4], "texts": ["é", ""], "blobs": [bytes(2), b"a"]}),
        "mask": ArrayRecord({"kept": Array(np.uint8([1, 0, 1, 1, 0]))}),
    })
"""


def test_a_strategy_gets_the_records_of_a_reply_as_the_client_made_them(move, tmp_path, monkeypatch):
    moved = move("Own()", "--sites", "2", code=READS_RECORDS, client=NAMES_RECORDS)
    assert moved.exit_code == 0, moved.output
    np.testing.assert_allclose(simulated(tmp_path, monkeypatch), in_flower(2))


@pytest.mark.parametrize(("api", "strategy"), [("new", "Own()"), ("old", "Own(**common)")])
def test_an_evaluate_fn_beside_own_methods_is_refused(move, api, strategy):
    code = OWN_CODE[api].format(base="FedAvg", after_training="pass", after_evaluation="pass")
    moved = move(strategy, api=api, code=code, central=True)
    assert moved.exit_code == 1
    assert "its evaluate_fn may steer the training through the app's own aggregate_evaluate()" in moved.output


STARTS = """
from contextlib import nullcontext

def wrapped(strategy):
    def start(grid, initial, rounds, train_config, evaluate_fn):
        with nullcontext():
            try:
                strategy.start(grid, initial, rounds, train_config=train_config, evaluate_fn={function})
            {handler}:
                pass
    return type("Holder", (), {{"start": staticmethod(start)}})
"""


@pytest.mark.parametrize(
    ("function", "handler", "expected"),
    [
        ("evaluate_fn", "except StopIteration", "through an exception that main() catches"),
        ("lambda *_: strategy and None", "finally", "through the strategy or its config"),
        ("lambda *_: train_config and None", "finally", "through the strategy or its config"),
        ("evaluate_fn", "finally", ""),
        ("None", "except StopIteration", ""),
    ],
)
def test_an_evaluate_fn_beside_flowers_strategy_is_refused_only_if_it_has_a_say(move, function, handler, expected):
    moved = move("wrapped(FedAvg())", code=STARTS.format(function=function, handler=handler), central=True)
    assert moved.exit_code == bool(expected), moved.output
    assert expected in moved.output


def test_a_condition_for_stopping_is_named_even_if_no_made_up_result_meets_it(move):
    code = """
    from functools import partial

    def stopping(strategy):
        strategy.start = partial(strategy.start, should_stop=lambda round, result: False)
        return strategy
    """
    moved = move("stopping(FedAvg())", code=code)
    assert moved.exit_code == 1
    assert "its should_stop is not called" in moved.output


STEERED = """
import sys

rates = [0.25]

def central(round, arrays, *older):
    if (arrays if older else arrays.to_numpy_ndarrays())[0][0] != 1:
        {reaction}

def steered(given, given_config=None):
    global strategy, config, evaluate
    strategy, config, evaluate = given, given_config, central
    strategy.evaluate_fn, strategy.on_fit_config_fn = central, lambda round: {{"lr": rates[-1]}}
    return strategy
"""


@pytest.mark.parametrize(
    ("api", "reaction", "expected"),
    [
        ("old", "sys.exit()", "evaluate_fn raised SystemExit"),
        ("new", "strategy.fraction_train = 0", "evaluate_fn changed the strategy or its config"),
        ("new", "config['lr'] /= 2", "evaluate_fn changed the strategy or its config"),
        ("old", "rates.append(0.1)", "evaluate_fn changed the strategy or its config"),
        ("new", "rates.append(0.1)", ""),
    ],
)
def test_the_evaluator_reports_a_reaction_to_a_trained_model(move, tmp_path, make_context, api, reaction, expected):
    strategy = "steered(FedAvg(), config)" if api == "new" else "steered(FedAvg(**common))"
    moved = move(strategy, api=api, code=STEERED.format(reaction=reaction), central=True)
    assert moved.exit_code == 0, moved.output
    wrapper = {"__name__": "walk.client"}
    exec((tmp_path / "moved" / "flower_learner.py").read_text(), wrapper)
    learner = wrapper["MyLearner"](replace(make_context(), evaluator=True))
    learner.evaluate({"0": np.ones(5), "1": np.zeros(5)})
    assert not learner.context.warnings.messages
    with suppress(SystemExit):
        learner.evaluate({"0": np.zeros(5), "1": np.zeros(5)})
    assert learner.context.warnings.messages.get("AppDiffers", "").partition(",")[0] == expected


@pytest.mark.slow
def test_the_result_has_a_caveat_if_evaluate_fn_has_raised(move, tmp_path):
    move("steered(FedAvg(), config)", "--sites", "2", code=STEERED.format(reaction="raise EOFError"), central=True)
    result = metisfl.simulate(tmp_path / "moved", output=tmp_path / "out", progress=False, workers=1)
    assert "evaluate_fn raised EOFError" in str(result.warnings)
    assert "went on despite AppDiffers" in (tmp_path / "out" / "summary.json").read_text()
