"""`metisfl check`, as its users type it."""

import importlib
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner, Result

from metisfl_cli.main import main
from tests.support import accountant

LEARNER = """
import numpy as np
from metisfl.extensions import Aggregation, Selection
from metisfl_learner.adapters.numpy import NumpyLearner

class Line(NumpyLearner):
    def __init__(self, context):
        table = np.loadtxt(f"{context.parameters['data']}/site-{context.partition.index}.csv", delimiter=",")
        x, y = table[:, :1], table[:, 1]
        super().__init__(context, {"w": np.full(1, 0.5, np.float32)}, (x, y), (-x, -y))
    def gradient(self, weights, x, y):
        return {"w": x.T @ (x @ weights["w"] - y) / len(y)}
    def measure(self, weights, x, y):
        return {"loss": ((x @ weights["w"] - y) ** 2).mean()}

class Tabular(Line):
    def __init__(self, context):
        table = context.table(context.parameters["data"])
        weights, predict = {"w": np.zeros(1, np.float32)}, lambda weights, x: x @ weights["w"] > 0
        NumpyLearner.__init__(self, context, weights, table.train, table.test, predict=predict)

class Shuffled(Line):
    started = 0
    def __init__(self, context):
        super().__init__(context)
        Shuffled.started += 1
    def gradient(self, weights, x, y):
        return {"w": np.full(1, Shuffled.started, np.float32)}

class Forgetful(Line):
    kept = {"w": np.zeros(1, np.float32)}
    def train(self, weights, task):
        result = super().train(weights, task)
        self.kept = result.weights
        return type(result)(weights, result.examples)
    def evaluate(self, weights):
        return super().evaluate(self.kept)

class PersonalLayer(Line):
    has_personal_weights = True
    bias = 0
    def train(self, weights, task):
        self.bias += 1
        return super().train(weights, task)
    def evaluate(self, weights):
        return super().evaluate({"w": weights["w"] + self.bias})

class PersonalState(Line):
    def train(self, weights, task):
        self.context.state["bias"] = 1
        return super().train(weights, task)
    def evaluate(self, weights):
        return super().evaluate({"w": weights["w"] + self.context.state.get("bias", 0)})

class Undefined(Line):
    def measure(self, weights, x, y):
        return {"loss": np.nan if weights["w"][0] > 0.5 else 1.0}

class Broken(Line):
    def train(self, weights, task):
        raise RuntimeError("no luck")

class Plain(Line):
    supports = ()

class Steps(Aggregation):
    def aggregate(self, model, updates):
        assert self.state.get("calls", 0) == self.round - 1
        self.state["calls"] = self.round
        changes = [update.change["w"] for update in updates]
        return {"w": model["w"] + updates[0].metrics["train_loss"] * np.mean(changes) / np.std(changes)}

class InPlace(Aggregation):
    def aggregate(self, model, updates):
        model["w"] += 1

class Last(Selection):
    def select(self, candidates, count):
        return candidates[-1:]
"""
FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: lines}
spec:
  learner: {parameters: {data: "site data"}, entrypoint: "lines:Line"}
  training: {batchSize: 8, learningRate: "0.1"}
  learnerGroups: [{name: site, replicas: 2}]
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """With a learner, its Federation, and the data of two sites; the working folder is another one."""
    folder = tmp_path / "lines"
    (folder / "site data").mkdir(parents=True)
    (folder / "lines.py").write_text(LEARNER)
    (folder / "federation.yaml").write_text(FEDERATION)
    for site in (0, 1):
        x = np.linspace(0, 1, 8)
        np.savetxt(folder / "site data" / f"site-{site}.csv", np.stack([x, (site + 2) * x], axis=1), delimiter=",")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    importlib.invalidate_caches()
    yield folder
    sys.modules.pop("lines", None)


def check(*arguments: str) -> Result:
    result = CliRunner().invoke(main, ["check", *arguments])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def changed(folder: Path, old: str, new: str) -> str:
    """A Federation that differs in one place."""
    file = folder / "changed.yaml"
    file.write_text(FEDERATION.replace(old, new))
    return str(file)


@pytest.mark.parametrize(("options", "slope"), [([], 2), (["--learner", "site-1"], 3)])
def test_one_batch_is_trained_beside_the_federations_file(folder: Path, options: list[str], slope: int) -> None:
    result = check("lines/federation.yaml", *options)
    assert result.exit_code == 0, result.output
    x = np.linspace(0, 1, 8)
    trained = 0.5 + 0.1 * (x * (slope - 0.5) * x).mean()
    losses = [f"{((x * (slope - w)) ** 2).mean():.4g}" for w in (0.5, trained)]
    index = slope - 2
    assert result.stdout.splitlines()[:7] == [
        f"lines:Line as site-{index} (context.partition: index {index}, count 2)",
        "  data        8 training examples, 8 held out",
        "  names       none, so a run cannot tell if sites order classes, columns or tokens differently",
        "  model       1 parameters in 1 tensor",
        "              w  float32[1]",
        "  transfer    4 B to the learner and 4 B back, each round",
        f"  loss        {losses[0]} → {losses[1]} after one batch",
    ]
    assert result.output.splitlines()[-1] == "  repeatable  yes, bit for bit"


def test_a_class_gets_all_data_and_parameters_of_its_own(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(folder)
    result = check("lines:Line", "-p", "data=site data")
    assert result.exit_code == 0, result.output
    assert "index 0, count 1" in result.output


def test_every_local_group_is_tried(folder: Path) -> None:
    groups = "{name: a}, {name: b, parameters: {data: typo}}, {name: c, role: Evaluator}, "
    groups += "{name: d, external: true, maxLearners: 3}"
    file = changed(folder, "{name: site, replicas: 2}", groups)
    result = check(file)
    assert result.exit_code == 1, result.output
    for text in ("as a-0", "typo/site-1.csv not found", "as c-0", "on this machine: d\n", "failed for b-0\n"):
        assert text in result.output
    assert check(file, "--learner", "a-0").exit_code == 0
    assert check(changed(folder, "{name: site, replicas: 2}", "{name: a}, {name: b}")).output.count("one batch") == 2


def test_set_changes_a_field(folder: Path) -> None:
    assert "2 B to the learner" in check("lines/federation.yaml", "--set", "transport.codec=Float16").output


def test_the_codec_decides_what_travels(folder: Path) -> None:
    text = "training: {batchSize: 8}\n  transport: {codec: Float16}"
    result = check(changed(folder, 'training: {batchSize: 8, learningRate: "0.1"}', text))
    assert "2 B to the learner and 2 B back" in result.output


@pytest.mark.parametrize(
    ("learner", "told"),
    [
        ("Shuffled", "no: the same batch in a second run changes tensor 'w' by up to 0.1 more"),
        ("Shuffled", "if the data is split at random, seed the split"),
        ("Forgetful", "warning: train() returned the weights that it was given"),
        ("Forgetful", "warning: evaluate() returned other metrics for the same weights"),
        ("Undefined", "loss        1 → undefined after one batch"),
    ],
)
def test_mistakes_are_named(learner: str, told: str, folder: Path) -> None:
    result = check(changed(folder, "lines:Line", f"lines:{learner}"))
    assert result.exit_code == 0, result.output
    assert told in result.output


def test_a_learner_that_cannot_take_the_gradient_steps_fails(folder: Path) -> None:
    result = check(changed(folder, "batchSize: 8", "gradientSteps: {localRounds: 1}, batchSize: 8"))
    assert result.exit_code == 1
    assert "site-0 cannot take the study's gradient steps: use a TorchLearner" in result.output


@pytest.mark.parametrize("learner", ["PersonalLayer", "PersonalState"])
def test_personal_values_may_change_the_metrics(learner: str, folder: Path) -> None:
    result = check(changed(folder, "lines:Line", f"lines:{learner}"))
    assert result.exit_code == 0, result.output
    assert "returned other metrics" not in result.output


@pytest.mark.parametrize(
    ("rule", "learners", "exit_code", "told"),
    [
        ("Steps", 1, 0, "lines:Last chose 1 of 2: site-1\n  rule        lines:Steps worked in 2 rounds with 2 made-up"),
        ("InPlace", 1, 1, "InPlace.aggregate() raised ValueError: output array is read-only (lines.py, line"),
        ("Missing", 1, 1, "lines:Missing"),
        ("Steps", 2, 1, "returned 1 of the candidates, but count is 2"),
    ],
)
def test_an_own_rule_and_selection_are_tried(rule: str, learners: int, exit_code: int, told: str, folder: Path) -> None:
    own = f"""  aggregation: {{rule: Custom, custom: {{entrypoint: "lines:{rule}"}}}}
  selection: {{type: Custom, custom: {{entrypoint: "lines:Last", learners: {learners}}}}}
  learnerGroups:"""
    result = check(changed(folder, "  learnerGroups:", own))
    assert result.exit_code == exit_code, result.output
    assert told in result.output


def test_errors_are_shown_from_the_users_line_on(folder: Path) -> None:
    result = check(changed(folder, "lines:Line", "lines:Broken"))
    assert result.exit_code == 1
    assert [line for line in result.output.splitlines() if "File" in line] == [
        f'  File "{folder}/lines.py", line {LEARNER[: LEARNER.index("no luck")].count(chr(10)) + 1}, in train'
    ]
    assert "Error: train() raised RuntimeError: no luck (lines.py, line" in result.output


@pytest.mark.parametrize(
    ("old", "new", "exit_code", "told"),
    [
        ("lines:Line", "lines.py:Line", 2, "'lines.py:Line' names a file; did you mean 'lines:Line'?"),
        ("lines:Line", "other.py:Line", 1, "other.py:Line names a file; did you mean other:Line?"),
        ("site data", "no data", 1, "no data/site-0.csv not found"),
        ("spec:", "specs:", 2, "specs"),
        ("lines:Line", 'lines:Plain"}\n  aggregation: {rule: "Scaffold', 1, "does not correct its gradients"),
    ],
)
def test_what_would_end_a_run_ends_a_check(old: str, new: str, exit_code: int, told: str, folder: Path) -> None:
    result = check(changed(folder, old, new))
    assert result.exit_code == exit_code
    assert told in result.output


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["lines/lines.py"], "name its class too, as in lines:MyLearner"),
        (["missing.yaml"], "missing.yaml: cannot be read"),
        (["lines/federation.yaml", "--learner", "site-2"], "there are site-0, site-1"),
        (["lines/federation.yaml", "-p", "data"], "expected KEY=VALUE"),
    ],
)
def test_invalid_arguments_are_explained(arguments: list[str], told: str, folder: Path) -> None:
    result = check(*arguments)
    assert result.exit_code == 2
    assert told in result.output


def test_a_missing_table_of_analyses_is_explained_in_one_line(folder: Path) -> None:
    file, table = folder / "study.yaml", folder / "absent.csv"
    file.write_text(
        "apiVersion: metisfl.dev/v1alpha1\nkind: Federation\nmetadata: {name: study}\nspec:\n"
        "  table: {columns: [{name: age}]}\n"
        "  analyses: [{name: baseline, type: Table, columns: [age]}]\n"
        f"  learnerGroups: [{{name: a, parameters: {{data: {table}}}}}]\n"
    )
    result = check(str(file))
    assert result.exit_code == 1
    assert result.stderr == f"Error: {table}: it cannot be opened: No such file or directory\n"


@pytest.mark.slow
def test_the_memory_of_a_script_is_not_claimed_to_be_measured(folder: Path) -> None:
    pytest.importorskip("torch")
    assert CliRunner().invoke(main, ["new", "mine", "--framework", "script"]).exit_code == 0
    of_script, of_class = check("mine/federation.yaml"), check("lines/federation.yaml")
    assert of_script.exit_code == of_class.exit_code == 0, of_script.output + of_class.output
    assert "iB, without the script's processes\n" in of_script.output
    assert "script's processes" not in of_class.output


def check_private(privacy: str, *settings: str, learners: int = 2, rounds: int = 20) -> str:
    """Return the output for a federation with differential privacy, in which each site has eight examples."""
    all_settings = [
        f"privacy.differentialPrivacy={privacy}",
        f"learnerGroups=[{{name: site, replicas: {learners}, storage: {{}}}}]",
        f"termination.maxRounds={rounds}",
        *settings,
    ]
    result = check("lines/federation.yaml", *(f"--set={setting}" for setting in all_settings))
    assert result.exit_code == 0, result.output
    return result.stdout


def number_after(words: str, output: str) -> float:
    found = re.search(rf"{words} (\d+(\.\d+)?)", output)
    assert found, output
    return float(found[1])


def affordable_rounds(cost_of_round: np.ndarray, budget: float, spent: np.ndarray | float = 0) -> int:
    return sum(accountant.epsilon(spent + rounds * cost_of_round, 1e-5) <= budget for rounds in range(1, 100))


@pytest.mark.usefixtures("folder")
def test_a_budget_that_ends_before_the_last_round_is_reported_with_the_noise() -> None:
    output = check_private('{epsilon: "3", noiseMultiplier: "4", clipNorm: "0.5"}', "training.batchSize=2", rounds=90)
    rounds = affordable_rounds(4 * accountant.divergences(0.25, 4), 3)
    assert f"ε 3 with δ 1e-05 lasts for {rounds} of 90 rounds of 4 steps, each on 25.0% of the examples" in output
    assert number_after("gradient gets noise with a deviation of", output) == 4 * 0.5 / 2
    assert "repeatable  no: every training has new noise" in output
    assert "warning" not in output


@pytest.mark.usefixtures("folder")
def test_a_delta_that_allows_one_example_to_be_revealed_gets_a_warning() -> None:
    output = check_private('{epsilon: "3", delta: "0.125", noiseMultiplier: "4"}')
    assert "warning: with 8 examples, delta should be well below 0.1\n" in output


def test_a_private_study_reports_the_noise_of_its_statistics_and_metrics(folder: Path) -> None:
    (folder / "rows.csv").write_text("x,y\n" + "".join(f"{row / 100},{row % 2}\n" for row in range(100)))
    output = check_private(
        '{epsilon: "3", noiseMultiplier: "10", metrics: Private, evaluatedVersions: 4}',
        f"learner={{entrypoint: 'lines:Tabular', parameters: {{data: '{folder / 'rows.csv'}'}}}}",
        'table={statistics: Private, target: y, columns: [{name: x, min: "0", max: "1"}, '
        '{name: y, type: Category, values: ["0", "1"]}]}',
        "training.batchSize=100",
        rounds=90,
    )
    # Each of n releases that share a budget has the variance n / (2 · whole). The statistics have two sums.
    whole = accountant.gaussian(3, 1e-5)
    assert number_after("statistics  noise multiplier", output) == pytest.approx((2 / (0.2 * whole)) ** 0.5, rel=0.01)
    assert number_after("each learner adds ±", output) == pytest.approx((4 / (2 * whole)) ** 0.5, rel=0.01)
    rounds = affordable_rounds(accountant.divergences(1, 10), 3, spent=0.1 * whole * accountant.ORDERS)
    assert f"lasts for {rounds} of 90 rounds of 1 step," in output


@pytest.mark.usefixtures("folder")
@pytest.mark.parametrize(
    ("selection", "participants"),
    [
        ("{type: All}", 25),
        ('{type: Random, random: {fraction: "0.3"}}', 8),
        ('{type: Random, random: {fraction: "0.28"}}', 7),  # In floating point, 0.28 · 25 is more than 7.
        ("{type: RoundRobin, roundRobin: {learners: 4}}", 4),
        ("{type: PerGroup, perGroup: {learners: 9}}", 9),
    ],
)
def test_separate_noise_grows_with_the_root_of_the_selected_learners(selection: str, participants: int) -> None:
    output = check_private('{epsilon: "3", noiseMultiplier: "4"}', f"selection={selection}", learners=25)
    assert number_after(f" {participants} learners add", output) == pytest.approx(participants**0.5, abs=0.005)
    with_sharing = (participants / (participants - 1)) ** 0.5
    assert number_after("they would add", output) == pytest.approx(with_sharing, abs=0.005)


@pytest.mark.usefixtures("folder")
def test_shared_noise_is_reported_with_the_epsilon_that_holds_without_masks() -> None:
    output = check_private(
        '{epsilon: "3", noiseMultiplier: "4", sharedNoise: {colluders: 2}}',
        "privacy.secureAggregation={minContributors: 6}",
        "training={steps: 1, batchSize: 18}",
        learners=9,
    )
    # Each of nine learners adds a quarter of the variance, so its share has a deviation of 2, and the sum one of 6.
    assert "lasts for 20 of 20 rounds of 1 step, each on 25.0% of the examples" in output
    assert number_after("deviation of", output) == pytest.approx(6 / 18, abs=0.005)
    assert "9 learners add 1.5 times the noise" in output
    assert "without sharedNoise, they would add 3 times" in output
    unmasked = accountant.epsilon(20 * accountant.divergences(0.25, 2), 1e-5)
    assert number_after("rests on the masks, and is", output) == pytest.approx(unmasked, rel=0.01)


@pytest.mark.usefixtures("folder")
def test_privacy_of_whole_learners_is_reported_with_the_noise_that_spends_the_budget() -> None:
    settings = ['selection={type: Poisson, poisson: {probability: "0.1"}}', "aggregation.weighting=Participants"]
    output = check_private('{unit: Learner, epsilon: "3", clipNorm: "2"}', *settings, learners=50)
    assert "lasts for 20 of 20 rounds of about 5 learners" in output
    noise = number_after("noise multiplier", output)
    assert accountant.epsilon(20 * accountant.divergences(0.1, noise), 1e-5) == pytest.approx(3, rel=0.02)
    assert number_after("update gets noise with a deviation of", output) == pytest.approx(noise * 2 / 5, abs=0.01)
