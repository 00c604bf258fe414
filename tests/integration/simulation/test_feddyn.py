"""The example FedDyn equals the paper's algorithm in a plain loop, also if the run is continued."""

import runpy
from pathlib import Path

import numpy as np

import metisfl

EXAMPLE = Path(__file__).parents[3] / "examples" / "feddyn"


def plain_feddyn(sites, rounds, alpha=1.0):
    """Algorithm 1 of arXiv 2111.04264, with all sites in each round."""
    theta, h, gradients = np.zeros(5), np.zeros(5), np.zeros((len(sites), 5))
    for _ in range(rounds):
        models = np.tile(theta, (len(sites), 1))
        for (x, y), w, gradient in zip(sites, models, gradients, strict=True):
            for _ in range(20):
                w -= 0.1 * (x.T @ (x @ w - y) / len(y) - gradient + alpha * (w - theta))
        gradients -= alpha * (models - theta)
        h -= alpha * (models - theta).mean(axis=0)
        theta = models.mean(axis=0) - h / alpha
    return theta


def test_the_example_equals_a_plain_loop_and_finds_the_pooled_optimum(tmp_path):
    sites = list(map(runpy.run_path(str(EXAMPLE / "learner.py"))["site_data"], range(4)))
    options = {"output": tmp_path / "run", "workers": 1, "progress": False}
    for rounds, resume in ((3, False), (20, True)):
        overrides = {"termination.maxRounds": rounds}
        result = metisfl.simulate(EXAMPLE / "federation.yaml", overrides=overrides, resume=resume, **options)
        np.testing.assert_allclose(result.model["w"], plain_feddyn(sites, rounds), rtol=1e-9)
    x, y = map(np.concatenate, zip(*sites, strict=True))
    np.testing.assert_allclose(result.model["w"], np.linalg.lstsq(x, y, rcond=None)[0], atol=1e-3)
