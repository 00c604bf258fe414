"""A simulation creates a learner for each task, but computes each client's features only once."""

import textwrap

import pytest

from tests.integration.simulation.commands import Project

LEARNER = """
    from pathlib import Path

    import torch
    from torch import nn

    from metisfl_learner.adapters.torch import PretrainedLearner

    class Network(nn.Module):
        def __init__(self):
            super().__init__()
            torch.manual_seed(0)
            self.layer = nn.Linear(4, 6).requires_grad_(False)
            self.head = nn.Linear(6, 2)

        def features(self, x):
            with Path(PASSES).open("a") as file:
                print(len(x), file=file)
            return self.layer(x)

        def from_features(self, features):
            return self.head(features)

        def forward(self, x):
            return self.head(self.layer(x))

    class Client(PretrainedLearner):
        needs_initial_model = False

        def __init__(self, context):
            x = torch.randn(25, 4, generator=torch.Generator().manual_seed(context.partition.index))
            y = (x[:, 0] > 0).long()
            super().__init__(context, Network(), (x[:20], y[:20]), (x[20:], y[20:]))
"""


@pytest.mark.usefixtures("preloaded_torch")
def test_the_features_are_computed_once_and_give_the_model_of_a_run(tmp_path):
    project = Project.create(
        tmp_path,
        learner={"entrypoint": "heads:Client"},
        learnerGroups=[{"name": "a", "replicas": 2}],
        training={"seed": 0, "gradientSteps": {"localRounds": 0}},
        aggregation={"deterministic": True},
    )
    passes = tmp_path / "passes"
    (tmp_path / "heads.py").write_text(f"PASSES = {str(passes)!r}\n{textwrap.dedent(LEARNER)}")

    project.simulate("simulated", "--workers", "1")
    assert sum(map(int, passes.read_text().split())) == 2 * 25
    project.finish(project.start("run", command="run"))
    assert project.bits("simulated") == project.bits("run")
