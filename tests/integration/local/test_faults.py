"""A fault stops a run, which continues after the fault has been accepted."""

import json

import pytest

from metisfl.faults import Fault, RunFaults
from metisfl_controller.state.faults import stored_faults
from metisfl_driver.runs.folder import FolderRun

LEARNER = """
from line_learner import LineLearner


class Faulty(LineLearner):
    def __init__(self, context):
        super().__init__(context)
        self.check(0)

    def train(self, weights, task):
        self.check(task.round)
        return super().train(weights, task)

    def check(self, number):
        if self.context.learner_id == "silo-b-0" and number >= self.context.integer("round", 0):
            self.context.stop_unless_accepted("UnitsDiffer", "its weights are in grams; convert them", private="7000")
"""


@pytest.mark.parametrize("number", [0, 3], ids=["in the constructor", "in a round"])
def test_a_stopped_run_continues_with_a_caveat_once_its_fault_is_accepted(start_real, number):
    (start_real.folder / "faulty.py").write_text(LEARNER)
    options = ["--set=learner.entrypoint=faulty:Faulty", f"--set=learner.parameters.round={number}"]
    options.append("--set=protocol.synchronous.quorumPercent=100")
    stopped = start_real(*options)
    assert stopped.finish()[0] == 1
    said = " ".join(stopped.printed().split())
    assert "UnitsDiffer: its weights are in grams; convert them" in said
    assert "add UnitsDiffer to the list spec.accept" in said
    assert "after fixing this, start a new run; only if you accept the fault instead, continue with" in said
    assert "Traceback" not in said
    assert "ProcessFailed" not in said
    assert FolderRun(stopped.output).faults() == RunFaults(Fault.UNITS_DIFFER)
    assert "UnitsDiffer: " in FolderRun(stopped.output).status_lines()[0]

    resumed = start_real(*options, "--resume", "--set=accept=[UnitsDiffer]")
    assert resumed.finish()[0] == 0, resumed.printed()
    summary = json.loads((resumed.output / "summary.json").read_text())
    assert "the run went on despite UnitsDiffer" in resumed.printed()
    assert "7000" not in json.dumps(summary["warnings"])
    assert "UnitsDiffer" in [warning["reason"] for warning in summary["warnings"]]
    # An archive from a cluster has only this.
    assert stored_faults(resumed.output) == RunFaults(None, frozenset([Fault.UNITS_DIFFER]))
