"""Records what sites store: a trial's analyses, and a site's offers."""

import json
import shutil
import signal
from contextlib import ExitStack
from pathlib import Path

import httpx
import yaml

from tests.integration.released.archives import INTERRUPTED, JOINS, MAX_TRAININGS, ROUNDS, STORED_ROUNDS
from tests.integration.released.machine import SITE, Machine, copy_code, write_document
from tests.integration.released.trial import JOIN, MASKS, POLICY, TRIAL, write_trial
from tests.support.no_masks import declining_masks
from tests.support.waiting import eventually

_PRIVATE = {
    "privacy": {"differentialPrivacy": {"epsilon": "2.6", "noiseMultiplier": "4"}},
    "training": {"batchSize": 10},
}
_GROUPS = [{"name": name, "external": True, "maxLearners": 1} for name in (SITE, "south", "west")]
_STEPS = {
    "learner": {"entrypoint": "step_learner:StepLearner", "dataset": "steps"},
    "learnerGroups": _GROUPS[:1],
    "termination": {"maxRounds": ROUNDS},
}
STUDIES = {
    "finished": _STEPS | {"termination": {"maxRounds": STORED_ROUNDS}},
    "halfway": _STEPS,
    "postponed": _STEPS | MASKS | {"learnerGroups": _GROUPS},
    "unwanted": _STEPS | _PRIVATE,
    "unread": TRIAL | {"learner": {"dataset": "trial"}, "learnerGroups": _GROUPS},
}


def analyses(machine: Machine) -> dict:
    """Returns the controller's OpenAPI document."""
    folder = machine.folder
    write_trial(folder)
    for number, name in enumerate(INTERRUPTED):
        openapi = _interrupt(machine, name, *(["--resume"] if number else []))
        shutil.copytree(folder, folder.with_name(name))
    _complete(machine)
    return openapi


def _interrupt(machine: Machine, name: str, *options: str) -> dict:
    """Run the trial until the site stalls in the analysis `name`. Returns the controller's OpenAPI document."""
    folder = machine.folder
    stalled = folder / "stalled"
    step = INTERRUPTED[name]
    with (
        machine.coordinating("federation.yaml", "run", "c", *options),
        machine.running(*JOIN, end=signal.SIGKILL, STALLS_IN_ANALYSIS=f"{name} {step} {stalled}"),
    ):
        eventually(stalled.exists, f"the site has reached step {step} of {name}", 100)
        address = json.loads(_read(folder / "run" / "endpoints.json"))["http"]
        headers = {"Authorization": f"Bearer {_read(folder / 'run' / 'api-token').strip()}"}
        with httpx.Client(base_url=f"http://{address}", headers=headers, timeout=60, trust_env=False) as api:
            openapi = api.get("/openapi.json").raise_for_status().json()
            (folder / "archive.tar").write_bytes(api.get("/v1/archive").raise_for_status().content)
    stalled.unlink()
    (folder / "entries.json").write_text(json.dumps(machine.entries("c")))
    return openapi


def _complete(machine: Machine) -> None:
    with machine.coordinating("federation.yaml", "run", "c", "--resume") as run:
        machine.metisfl(*JOIN)
        assert run.wait(100) == 0
    (machine.folder / "entries.json").write_text(json.dumps(machine.entries("c")))
    machine.metisfl("results", "run", "-o", "tables")


def default_masks(machine: Machine) -> None:
    folder = machine.folder
    copy_code(folder)
    groups = [{"name": "site", "external": True, "maxLearners": len(JOINS)}]
    write_document(folder / "federation.yaml", "Federation", _STEPS | {"learnerGroups": groups}, "steps")

    def all_stall() -> bool:
        ledgers = [_read(file) for file in folder.glob("site-*/ledger.jsonl")]
        return sum(ledger.count('"kind": "training"') > STORED_ROUNDS for ledger in ledgers) == len(JOINS)

    with ExitStack() as stack:
        run = stack.enter_context(machine.coordinating("federation.yaml", "run", "site"))
        for join in JOINS:
            stack.enter_context(machine.running(*join, end=signal.SIGKILL, STALLS_IN_ROUND=str(STORED_ROUNDS + 1)))
        eventually(all_stall, "the sites stall", needs=[run])


def offers(machine: Machine) -> None:
    folder = machine.folder
    for name in ("cards", "inbox"):
        (folder / name).mkdir()
    for place in (folder, folder / "code"):
        copy_code(place, "spread.py")
    machine.metisfl("offer", "--new-key", "signing")
    machine.site("init", "--no-confine", "--name", SITE, "--inbox", "inbox", "--coordinator", "signing.pub")
    # `init` writes absolute paths.
    datasets = {
        "steps": {"policy": {"maxTrainings": MAX_TRAININGS, "plainUpdates": True}},
        "trial": {"policy": {"analyses": POLICY["analyses"]}},
    }
    spec = yaml.safe_load(_read(folder / SITE / "site.yaml"))["spec"] | {"inbox": "../inbox", "datasets": datasets}
    write_document(folder / SITE / "site.yaml", "Site", spec | {"pollSeconds": 1}, SITE)
    with ExitStack() as stack:
        serve = ("site", "serve", "--dir", SITE)
        with machine.running(*serve, end=signal.SIGKILL, STALLS_IN_ROUND=str(STORED_ROUNDS + 1)):
            for study, spec in STUDIES.items():
                write_document(folder / f"{study}.yaml", "Federation", declining_masks(spec), study)
                stack.enter_context(machine.coordinating(f"{study}.yaml", study, SITE))
            shutil.copy(folder / SITE / f"{SITE}.pub", folder / "cards")
            digests = {study: machine.offer(study) for study in STUDIES if study != "unread"}
            machine.site("list")
            machine.site("decline", "unwanted")
            for study in ("postponed", "finished", "halfway"):
                machine.site("approve", study, digests[study])
            machine.site("pause", "postponed")

            def settled() -> bool:
                ledger = _read(folder / SITE / "studies" / "halfway" / "state" / "ledger.jsonl")
                told = '"declined"' in _read(folder / SITE / "progress" / "unwanted.json")
                return told and ledger.count('"training"') > STORED_ROUNDS and machine.states()["finished"] == "ended"

            eventually(settled, "each study has reached its state", 100, pause=1)
        digests["unread"] = machine.offer("unread")
    for study in STUDIES.keys() - {"halfway"}:
        shutil.rmtree(folder / study)
    entries = {study: machine.entries(f"{SITE}/studies/{study}/state") for study in ("finished", "halfway")}
    (folder / "said.json").write_text(json.dumps({"digests": digests, "entries": entries}))


def _read(path: Path) -> str:
    return path.read_text() if path.exists() else ""
