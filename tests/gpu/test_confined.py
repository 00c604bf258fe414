"""A site without root trains a confined study on its GPU."""

import tempfile
from contextlib import closing
from pathlib import Path

import pytest

from tests.integration.confinement.confined_sites import Confining, from_template
from tests.support.tutorial_sites import SITES


@pytest.mark.parametrize("name", ["torch", "jax"])
def test_a_confined_study_trains_on_the_gpu(name):
    # The folder has a short path, for the sake of Unix sockets.
    with tempfile.TemporaryDirectory() as root, closing(Confining(Path(root), SITES[:1])) as group:
        learner = from_template(group, name)
        learner["parameters"] = {"device": "cuda"}
        group.serve("site-a")
        group.finish(group.started(learner=learner))
        assert group.ledger("site-a", "one", "terms")[0]["confinement"].startswith("confined")
        assert "training on cuda" in group.learner_log()
