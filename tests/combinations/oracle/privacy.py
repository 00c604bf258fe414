"""Checks the privacy that a run says it has spent, and the ledgers of its sites."""

import hashlib
import json
from collections import Counter

import numpy as np

from tests.combinations.oracle.record import Record

_DELTA = 1e-5


def check_epsilon(record: Record) -> None:
    """It is at least that of the trainings in versions, and at most that of all trainings that began."""
    privacy = record.summary["document"]["privacy"]
    assert bool(privacy) == record.plan.has("noise"), f"the run reports {privacy}"
    if not privacy:
        return
    counted: Counter[str] = Counter()
    for parts in record.contributions.values():
        for training in (training for part in parts for training in part.trainings):
            counted[training.learner] += training.batches
    # A task can be cancelled or killed between its charge and the journal's entry.
    most = 2 * max(entry.steps for entry in record.journal.read("charged"))
    for continued in (False, True):
        charges = record.journal.read("charged", continued=continued)
        most += max(sum(each.steps for each in charges if each.learner == name) for name in record.plan.learners)
    noise = float(record.plan.spec["privacy"]["differentialPrivacy"]["noiseMultiplier"])
    steps, plan = max(counted.values()), record.plan
    if plan.is_study:
        # The whole budget is worth so many steps. Statistics take a tenth, and each evaluation a hundredth of another.
        whole = 2 * noise**2 * (100_000 - _epsilon(0, noise, 1.1)) / 1.1
        statistics = 0.1 * whole * plan.has("table")
        # With Int4, the controller cannot know how many models were evaluated, and reports the whole budget.
        evaluations = 100 if plan.row["codec"] == "Int4" else plan.rounds
        steps, most = 0.999 * max(steps + statistics, whole / 100), max(most + statistics, evaluations * whole / 100)
    least, most = _epsilon(steps, noise), 1.02 * _epsilon(most, noise)
    assert least <= privacy["epsilon"] <= most, f"ε is {privacy['epsilon']}, and must be {least} to {most}"


def check_ledgers(record: Record) -> None:
    for member in filter(record.plan.is_external, record.plan.members):
        lines = (record.journal.folder / "sites" / member / "ledger.jsonl").read_text().splitlines()
        listed = {(entry.get("taskId"), entry.get("sha256")) for entry in map(json.loads, lines)}
        for upload in record.journal.read("upload", learner=member):
            digest = hashlib.sha256(bytes.fromhex(upload.payload)).hexdigest()
            # With control variates, the digest includes a section that the journal does not have.
            found = any(
                task == upload.task and (sha == digest or record.plan.row["rule"] == "Scaffold") for task, sha in listed
            )
            assert found, f"the ledger of {member} lacks {upload.task}"


def _epsilon(steps: float, noise: float, highest: float = 100) -> float:
    """Of the Gaussian mechanism without sampling, at about the best order."""
    orders = np.arange(1.1, highest + 0.001, 0.005)
    return (
        float(np.min(steps * orders / (2 * noise**2) + np.log(1 - 1 / orders) - np.log(_DELTA * orders) / (orders - 1)))
        - 1e-9
    )
