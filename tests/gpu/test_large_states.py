"""An optimiser's state that stays on the GPU outlasts a resume, and 16-bit parameters learn from small steps."""

import shutil
from pathlib import Path

import pytest

from tests.gpu.projects import Project


@pytest.mark.parametrize("framework", ["torch", "lightning", "jax"])
def test_a_resumed_run_equals_an_uninterrupted_one(framework, tmp_path):
    project = Project(tmp_path)
    shutil.copytree(Path(__file__).with_name("large_states"), project.file.parent)
    project.edit(lambda spec: spec["learner"].update(entrypoint=f"with_{framework}:Site"))

    project.run("resumed", 2)
    assert list(tmp_path.glob("resumed/learners/**/optimizer-states/*"))
    project.resume("resumed", 3)
    project.run("whole", 3)
    project.run("cpu", 3, gpu=False)

    assert "training on cuda" in project.logs("whole")
    assert project.deviation("resumed", "whole", 3) < 1e-4
    assert project.deviation("whole", "cpu", 3) < 0.1
    assert len(project.warnings("resumed")) == len(project.warnings("cpu"))
