"""A generated project at external sites with their own files: an outage, a restart, a correction and a new site.

Each round is one step of gradient descent on all of a site's rows. So the federation must compute the same model as
gradient descent on the rows of all sites together.
"""

import re

import numpy as np
import pytest
import yaml
from click.testing import CliRunner
from safetensors.numpy import load_file

from metisfl_cli.main import main
from tests.support.table_template import with_plain_network
from tests.support.waiting import HANG_SECONDS

ROWS = {"north": 300, "south": 150, "west": 50, "east": 100}
FIRST_SITES = ["north", "south", "west"]
DEADLINE_SECONDS = 90
LEARNING_RATE = 0.5

OUTAGES = '''

class Site(MyLearner):
    """Its machine fails at the start of the rounds that the parameter names."""

    def train(self, weights, task):
        if str(task.round) == self.context.parameters.get("outage"):
            import os

            os.kill(os.getpid(), 9)
        return super().train(weights, task)
'''


def write_table(file, rows, seed):
    """Returns the features and the classes. Each site has patients of other ages."""
    random = np.random.default_rng(seed)
    features = np.c_[random.normal(50 + 5 * seed, 10, rows), random.normal(0, 1, rows)].round(3)
    classes = (features[:, 1] + random.normal(size=rows) > 0).astype(int)
    lines = [f"{age},{marker},{('no', 'yes')[each]}" for (age, marker), each in zip(features, classes, strict=True)]
    file.parent.mkdir(exist_ok=True)
    file.write_text("\n".join(["age,marker,outcome", *lines, ""]))
    return features, classes


def replaced(code, old, new):
    assert code.count(old) == 1, f"the template no longer has {old}"
    return code.replace(old, new)


def generated_project(folder):
    """The code and the spec of `metisfl new --data`, with plain gradient descent and without held-out rows."""
    write_table(folder / "sample.csv", 200, seed=0)
    arguments = ["new", str(folder / "project"), "--data", str(folder / "sample.csv"), "--target", "outcome"]
    created = CliRunner().invoke(main, arguments)
    assert created.exit_code == 0, created.output
    code = with_plain_network((folder / "project" / "learner.py").read_text())
    code = replaced(code, "held_out=0.2", "held_out=0")
    code = replaced(code, "optimizer=torch.optim.Adam,", "")
    spec = yaml.safe_load((folder / "project" / "federation.yaml").read_text())["spec"]
    return code + OUTAGES, {
        "learner": spec["learner"] | {"entrypoint": "learner:Site"},
        "table": spec["table"],
        "training": {"epochs": 1, "batchSize": max(ROWS.values()), "learningRate": str(LEARNING_RATE)},
        "protocol": {"synchronous": {"roundDeadlineSeconds": DEADLINE_SECONDS}},
        "termination": {"maxRounds": 4},
        "controller": {"keepVersions": 5},
    }


def descend(model, inputs, classes):
    """One step on the mean cross-entropy of the template's network, in float64."""
    hidden = np.maximum(inputs @ model["0.weight"].T + model["0.bias"], 0)
    scores = np.exp(hidden @ model["2.weight"].T + model["2.bias"])
    errors = (scores / scores.sum(axis=1, keepdims=True) - np.eye(2)[classes]) / len(classes)
    hidden_errors = errors @ model["2.weight"] * (hidden > 0)
    gradients = {
        "0.weight": hidden_errors.T @ inputs,
        "0.bias": hidden_errors.sum(axis=0),
        "2.weight": errors.T @ hidden,
        "2.bias": errors.sum(axis=0),
    }
    return {name: model[name] - LEARNING_RATE * gradients[name] for name in model}


def plain_loop(model, tables):
    """Two rounds of the first sites with the faulty code, and two of all sites. The first sites set the scaling."""
    features, classes = (np.concatenate(column) for column in zip(*tables.values(), strict=True))
    first = slice(sum(ROWS[site] for site in FIRST_SITES))
    inputs = (features - features[first].mean(axis=0)) / features[first].std(axis=0)
    for _ in range(2):
        model = descend(model, inputs[first] / 2, classes[first])
    for _ in range(2):
        model = descend(model, inputs, classes)
    return model


def assert_account(document, sites, version):
    total = sum(ROWS[site] for site in sites)
    trained_on = dict(document["trainedOn"])
    assert {name.removesuffix("-0") for name in trained_on.pop("missing", [])} == set(ROWS) - set(sites)
    assert trained_on == {"examples": total, "learners": len(sites), "members": len(ROWS)}
    learners = {learner["group"]: learner for learner in document["learners"]}
    for site in sites:
        share = pytest.approx(ROWS[site] / total)
        found = [learners[site][field] for field in ("trainExamples", "exampleShare", "weightShare", "lastVersion")]
        assert found == [ROWS[site], share, share, version], site


@pytest.mark.parametrize(
    "privacy",
    [pytest.param({}, marks=pytest.mark.slow), {"privacy": {"secureAggregation": {}}}],
    ids=["clear", "masked"],
)
@pytest.mark.usefixtures("preloaded_torch")
def test_the_final_model_is_that_of_all_rows_and_the_account_is_true(study, deadlines, privacy):
    code, spec = generated_project(study.root)
    faulty = replaced(code, "train=table.train,", "train=(table.train[0] / 2, table.train[1]),")
    tables = {site: write_table(study.root / site / "own.csv", ROWS[site], seed) for seed, site in enumerate(ROWS, 1)}

    def join(site, code, outage=0):
        return study.join(site, "-p", "data=own.csv", "-p", f"outage={outage}", code=code)

    # West is away for longer than three deadlines of round 2.
    run = study.run(FIRST_SITES, code=faulty, **spec, **privacy)
    staying = [join("north", faulty), join("south", faulty)]
    join("west", faulty, outage=2).wait(HANG_SECONDS)
    with deadlines.expiring("west-0"):
        for _ in range(3):
            deadlines.skip(DEADLINE_SECONDS + 1)
    assert run.poll() is None, study.log()
    assert study.document()["awaited"] == ["west-0"]
    study.until(lambda: "waiting for west-0" in study.log())

    # It returns for one round. While it is away again, the coordinator restarts with corrected code and a fourth site.
    join("west", faulty, outage=3).wait(HANG_SECONDS)
    run.terminate()
    run.wait(HANG_SECONDS)
    run = study.run(list(ROWS), "--resume", code=code, **spec, **privacy)
    assert_account(study.document(), FIRST_SITES, version=2)
    study.until(lambda: study.document()["awaited"] == ["west-0"])
    for process in staying:
        process.terminate()
        process.wait(HANG_SECONDS)
    # The others would not wait for a site that has never joined.
    join("east", code)
    study.until(lambda: any(each["id"] == "east-0" and each["connected"] for each in study.document()["learners"]))
    for site in FIRST_SITES:
        join(site, code)
    assert run.wait(HANG_SECONDS) == 0, study.log()

    (initial,) = study.output.rglob("v000000.safetensors")
    expected = plain_loop(load_file(initial), tables)
    for name, tensor in load_file(study.output / "model.safetensors").items():
        np.testing.assert_allclose(tensor, expected[name], rtol=0, atol=1e-5, err_msg=name)
    assert_account(study.read("out/summary.json")["document"], ROWS, version=4)
    assert re.search(r"^  data +600 examples at 4 of 4 sites$", study.log(), re.MULTILINE), study.log()
    assert study.warnings().keys() == {"CodeChanged"}
