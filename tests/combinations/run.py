"""Runs a row with the commands that users would type."""

import json
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from safetensors.numpy import save_file

from metisfl.encryption.files import decrypt_file
from metisfl.encryption.keys import ModelKey
from tests.combinations import model
from tests.combinations.commands import metisfl
from tests.combinations.factors import SCRIPT, describe
from tests.combinations.journal import Journal
from tests.combinations.plan import DECRYPTED, KEY_FILE, Plan
from tests.combinations.schedule import Schedule
from tests.support.processes import Process
from tests.support.waiting import HANG_SECONDS, eventually


class CommandError(AssertionError):
    """A command has failed. The message has its exit status and the end of its output."""


def run(plan: Plan, folder: Path) -> None:
    """Leaves the journal in `folder`, and the finished run in `folder`/out. Raises AssertionError."""
    _write_inputs(plan, folder)
    options = _run_until_interruption(plan, folder) if plan.has("interruption") else []
    with _running(plan, folder, *options) as commands:
        _wait_for_end(commands)
    if plan.encrypted:
        _decrypt_versions(folder)


def _decrypt_versions(folder: Path) -> None:
    """The oracle imports nothing of the product, so it gets copies. Every version but the first must be encrypted."""
    key, copies = ModelKey.read(folder / KEY_FILE), folder / DECRYPTED
    copies.mkdir()
    first, *trained = sorted((folder / "out" / "models").glob("v*"))
    shutil.copy(first, copies)
    for file in trained:
        decrypt_file(file, copies / file.name, key)


def _run_until_interruption(plan: Plan, folder: Path) -> list[str]:
    """Kills all processes in the middle of a round, or lets a shorter run complete. Returns the options that continue
    the run."""
    journal, output, restoring = Journal(folder), folder / "out", plan.row["interruption"] == "restore"
    shorter = ["--set", f"termination.maxRounds={plan.interrupted_round - 1}"]
    completes = plan.row["interruption"] == "more-rounds"
    with _running(plan, folder, *(shorter if completes else [])) as commands:
        if completes:
            _wait_for_end(commands)
        else:
            _wait(commands, Schedule(plan, journal).interruption_is_due, f"round {plan.interrupted_round}")
        if restoring:
            (folder / "archive.tar").write_bytes(_export(output))
    journal.mark_continued()
    if restoring:
        output.rename(folder / "exported")
        return ["--from", "archive.tar"]
    # Sites must wait for the bundles with the controller's new port.
    shutil.rmtree(output / "bundles", ignore_errors=True)
    return ["--resume"]


@contextmanager
def _running(plan: Plan, folder: Path, *options: str) -> Iterator[list[Process]]:
    options = (*options, *_key_options(plan))
    with ExitStack() as stack:
        commands = [metisfl(folder, "run", "run", "federation.yaml", "--output", "out", "--no-progress", *options)]
        stack.callback(commands[0].kill)
        for member in filter(plan.is_external, plan.members):
            bundle = folder / "out" / "bundles" / f"{member.partition('-')[0]}.yaml"
            _wait(commands, bundle.exists, f"the bundle of {member}")
            commands.append(metisfl(folder, member, "join", str(bundle), *_join_options(plan, member)))
            stack.callback(commands[-1].kill)
        try:
            yield commands
        finally:
            # First, so that the controller does not continue without the sites.
            commands[0].kill()


def _join_options(plan: Plan, member: str) -> list[str]:
    options = ["--state-dir", f"sites/{member}", "--ordinal", member.partition("-")[2], *_key_options(plan)]
    options += ["--allow-plain-updates", "--allow-metric-details"]
    if plan.is_aggregator(member):
        options += ["--aggregate", str(len(plan.learners_of(member)))]
    if plan.row["masks"] == "identities":
        options += ["--identity", f"{member}.key", "--peers", "peers"]
    if plan.has("policy"):
        options += ["--policy", f"{member}.policy.yaml"]
    return [*options, "--", *SCRIPT] if plan.has("script") else options


def _key_options(plan: Plan) -> list[str]:
    return ["--key", KEY_FILE] if plan.encrypted else []


def _wait_for_end(commands: list[Process]) -> None:
    _wait(commands, lambda: all(command.exit_status == 0 for command in commands), "the end of the run")


def _wait(commands: list[Process], condition: Callable[[], bool], what: str) -> None:
    def holds() -> bool:
        for command in commands:
            if command.exit_status:
                output = command.log.read_text()[-1000:]
                raise CommandError(f"{command.log.stem} ended with exit status {command.exit_status}:\n{output}")
        return condition()

    eventually(holds, what)


def _export(output: Path) -> bytes:
    """The request of `metisfl export`, which itself needs a cluster."""
    address = json.loads((output / "endpoints.json").read_text())["http"]
    headers = {"X-Metisfl-Token": (output / "api-token").read_text()}
    response = httpx.get(f"http://{address}/v1/archive", headers=headers, timeout=HANG_SECONDS, trust_env=False)
    return response.raise_for_status().content


def _write_inputs(plan: Plan, folder: Path) -> None:
    (folder / "row").write_text(describe(plan.row))
    (folder / "federation.yaml").write_text(json.dumps(plan.document, indent=2))
    if plan.encrypted:
        ModelKey.new().write(folder / KEY_FILE)
    if plan.has("policy"):
        for member in plan.members:
            (folder / f"{member}.policy.yaml").write_text(json.dumps(_policy(plan, member)))
    if plan.has("initial_model"):
        tensors = model.initial(plan, from_file=True) | model.frozen(plan, from_file=True)
        save_file(tensors, folder / plan.spec["initialModel"]["file"])
    if plan.row["masks"] == "identities":
        (folder / "peers").write_bytes(b"\n".join(_write_key(folder / f"{member}.key") for member in plan.members))


def _policy(plan: Plan, member: str) -> dict[str, object]:
    """It requires what the federation offers, so it must change no result."""
    spec = {
        "entrypoints": [plan.spec["learner"]["entrypoint"]],
        "parameters": {},
        "minBatchSize": 3,  # the smallest learner has so many examples
        "maxTrainings": 999,
    }
    if plan.masks_members and not plan.encrypted:
        spec["secureAggregation"] = {}
    if plan.has("noise"):
        spec["differentialPrivacy"] = {"maxEpsilon": "100000"}
    if plan.shares_noise:  # A site with a budget needs an identity key for that.
        spec["differentialPrivacy"] = {"maxEpsilon": "100000000", "sharedNoise": {}}
        spec["dataset"] = member  # Learners that share a budget would each add the whole noise.
        if plan.row["masks"] != "identities":
            del spec["differentialPrivacy"]
    if plan.is_study:
        spec["differentialPrivacy"] = {"maxEpsilon": "300000", "metrics": "Private"}
    if plan.row["noise"] == "persons":
        spec["differentialPrivacy"]["unit"] = "Person"
    if plan.row["table"] == "derived":
        spec["expressions"] = True
    if plan.row["table"] == "persons":
        spec["table"] = {"person": plan.spec["table"]["person"]}
    return {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": spec}


def _write_key(file: Path) -> bytes:
    """Writes a new identity key and returns its public key."""
    key = Ed25519PrivateKey.generate()
    file.touch(0o600)
    file.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()))
    return key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)
