"""`metisfl run` with groups behind aggregators, and the same without."""

import itertools
import os
import random
import signal
import sqlite3
import subprocess
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import load_file

from tests.integration.local.aggregated import federation
from tests.support import commands
from tests.support.local_runs import Starter, processes_of

Arrays = Mapping[str, np.ndarray]


def version(folder: Path, number: int) -> Arrays:
    return load_file(folder / "models" / f"v{number:06}.safetensors")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("learners", "tree", "privacy"),
    [
        (4, {"aggregator": {"learners": 2, "levels": [2]}}, {}),
        (6, {"replicas": 2, "aggregator": {"learners": 3}}, {"secureAggregation": {"minContributors": 3}}),
    ],
    ids=["three levels", "masks within groups"],
)
def test_groups_make_the_model_that_one_federation_makes(
    start_real: Starter, learners: int, tree: dict[str, Any], privacy: dict[str, Any]
) -> None:
    """But for the float32 rounding of each mean. The one federation sends its updates without masks."""
    runs = {"flat": ({"replicas": learners}, {}), "tree": (tree, privacy)}
    models = {}
    for name, (fields, masks) in runs.items():
        start_real.file.write_text(federation({"name": "a", **fields}, rounds=1, privacy=masks, width="100"))
        code, _, err = start_real("--no-progress", output=name).finish()
        assert code == 0, err
        models[name] = version(start_real.folder / name, 1)
    if privacy:
        learner = start_real.folder / "tree" / "logs" / "a-1-learners-2.log"
        assert "updates are masked" in learner.read_text()
    for name, flat in models["flat"].items():
        # Each of four means is rounded by at most half a unit in the last place of the largest value.
        np.testing.assert_allclose(models["tree"][name], flat, rtol=0, atol=4 * 2.0**-24 * np.abs(flat).max())


def contributions(folder: Path) -> dict[int, dict[str, int]]:
    """Examples by contributor, for each version that a round with learners made."""
    with closing(sqlite3.connect(folder / "history.sqlite")) as history:
        found: dict[int, dict[str, int]] = {}
        for number, learner, examples in history.execute(
            "SELECT round, learner, examples FROM participants WHERE standing = 'contributed' ORDER BY round"
        ):
            found.setdefault(number, {})[learner] = examples
    return found


def assert_books_agree(output: Path) -> None:
    """Every version of the root is the mean of versions of its groups, with the weights that these have in the groups'
    own histories, and no version of a group counts twice."""
    groups = {name: output / "groups" / name for name in ("north-0", "south-0")}
    made = {name: contributions(folder) for name, folder in groups.items()}
    used = dict.fromkeys(groups, 0)
    for number, contributors in contributions(output).items():
        exact = version(output, number)
        candidates = [
            [each for each, learners in made[name].items() if each > used[name] and sum(learners.values()) == examples]
            for name, examples in contributors.items()
        ]
        for versions in itertools.product(*candidates):
            parts = [version(groups[name], each) for name, each in zip(contributors, versions, strict=True)]
            mean = {
                key: np.average(
                    [part[key].astype(np.float64) for part in parts], axis=0, weights=[*contributors.values()]
                )
                for key in exact
            }
            if all(np.allclose(mean[key], exact[key], rtol=2e-7, atol=1e-9) for key in exact):
                used.update(zip(contributors, versions, strict=True))
                break
        else:
            pytest.fail(f"version {number} is no mean of {contributors}")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 11))
def test_any_process_may_be_killed(start_real: Starter, seed: int) -> None:
    draw = random.Random(seed)
    groups = [{"name": name, "aggregator": {"learners": 2}} for name in ("north", "south")]
    start_real.file.write_text(federation(*groups, rounds=8, seconds="0.5"))
    run = start_real("--json", "--set=protocol.synchronous.roundDeadlineSeconds=30")
    names = ["north-0", "north-0-controller", "south-0-learners-1", "controller"]
    for count, name in enumerate(draw.sample(names, 3), 1):
        run.until(lambda count=count: committed(run.output) >= 2 * count, f"round {2 * count}")
        time_of_day = draw.random() * 0.5
        run.until(lambda: name in processes_of(run.output), f"{name} runs")  # noqa: B023 - called at once
        subprocess.run(["sleep", f"{time_of_day:.3f}"], check=True)
        os.kill(processes_of(run.output)[name], signal.SIGKILL)
    code, _, err = run.finish()
    assert code == 0, err
    assert max(contributions(run.output)) == 8
    assert_books_agree(run.output)


def committed(output: Path) -> int:
    models = [*(output / "models").glob("v??????.safetensors")]
    return max((int(model.stem[1:]) for model in models), default=0)


def test_a_site_joins_with_an_aggregator(start_real: Starter) -> None:
    """The controller sees one learner, with the examples of the whole site."""
    groups = [{"name": "here"}, {"name": "site", "external": True, "maxLearners": 1}]
    start_real.file.write_text(federation(*groups, rounds=2))
    run = start_real("--json")
    bundle = run.output / "bundles" / "site.yaml"
    run.until(bundle.exists, "the bundle")
    site = commands.run(("join", bundle, "--aggregate", "2", "--allow-plain-updates"), start_real.folder)
    assert site.returncode == 0, site.stderr
    code, _, err = run.finish()
    assert code == 0, err
    assert contributions(run.output) == {1: {"here-0": 48, "site-0": 96}, 2: {"here-0": 48, "site-0": 96}}
