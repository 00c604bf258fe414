"""Every option trains a good model: the held-out loss of the saved file falls about as far as in a plain loop."""

from itertools import product

import numpy as np
import pytest

from tests.outcomes import plain
from tests.outcomes.options import OPTIONS
from tests.outcomes.private import PrivateLoop, scatter
from tests.outcomes.problems import Problem, Setting
from tests.outcomes.runs import train

pytestmark = pytest.mark.timeout(400)

QUICK = {
    Setting.SCRATCH: ("defaults", "Scaffold", "Momentum", "Adam", "Median", "Masks", "Int8+overlap", "Example"),
    Setting.FINE_TUNING: ("defaults", "Scaffold", "BFloat16", "Float16", "Int8", "Int4", "TopK", "Int8+Masks", "Ckks"),
    Setting.UNEQUAL: (
        "defaults",
        "Scaffold",
        "FedNova",
        "FedRec",
        "Int8+Masks",
        "Swarm",
        "sharedNoise",
        "Asynchronous",
    ),
}
"""The options that each setting is most likely to break. All other cases are marked slow."""


def cases():
    for name, setting in product(OPTIONS, Setting):
        yield pytest.param(name, setting, marks=() if name in QUICK[setting] else pytest.mark.slow)


@pytest.mark.parametrize(("name", "setting"), list(cases()))
def test_the_option_learns(name, setting, tmp_path):
    option = OPTIONS[name]
    problem = Problem(setting, option.sites, option.allows_batch_norm)

    models = []
    for run in range(option.runs.get(setting, 1)):
        (folder := tmp_path / str(run)).mkdir()
        saved, warnings = train(problem, option.fields, option.run, folder)
        assert warnings <= set(option.warnings)
        models.append(saved)

    references = option.loop.models(problem)
    progress = np.mean([plain.progress(problem, saved, references) for saved in models])
    print(f"{name}, {setting}: {progress:.1%} of the plain loop's progress")
    assert progress >= option.bound.of(setting), option.bound.reason
    if isinstance(option.loop, PrivateLoop):
        # Too little noise shows in the scatter with SGD. AdamW divides its steps by the noise, and so learns faster.
        noise = np.mean([scatter(saved, references) for saved in models])
        print(f"{name}, {setting}: {noise:.1%} of the plain loop's scatter")
        assert noise == pytest.approx(1, abs=0.15)
        assert progress <= 1.15
    if name == "defaults":
        # So a share of the plain loop's progress is also a share of Float32's.
        assert progress == pytest.approx(1, abs=0.01)
