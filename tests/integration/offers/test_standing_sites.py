"""Sites that are installed once take part in several studies, with real controllers and learners."""

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from safetensors.numpy import load_file

from benchmarks.compare.children import CompareError
from benchmarks.compare.isolation import in_namespace
from tests.support.consortium import LEARNER, Consortium
from tests.support.tutorial_sites import ROOT, SITES, with_tutorial
from tests.support.waiting import HANG_SECONDS


@pytest.fixture
def consortium(tmp_path):
    with ExitStack() as stack:
        yield lambda *arguments, **options: stack.enter_context(closing(Consortium(tmp_path, *arguments, **options)))


def five_checks(group, run):
    """`run`: starts a study as `Consortium.run` does."""
    for name in SITES:
        group.serve(name)
    group.hold.touch()
    target = {"maxRounds": 9, "targetMetric": {"name": "loss", "atMost": "6.1"}}
    runs = {"one": run("one"), "two": run("two", termination=target)}

    # Nothing is imported before approval, and an approval does not extend to one more byte.
    first = group.offer("one")
    shown = group.site("site-a", "show", "one")
    assert "Conflicts with the policy: none" in shown
    read = re.search(r"metisfl site approve one (\w+)", shown)[1]
    assert f"site-a: offered one as {read}" in first
    (group.project / "learner.py").write_text(f"{LEARNER}\n")
    offered = {study: group.offer(study) for study in runs}
    group.until(lambda: group.study("site-a", "one").offer.short_digest != read, "the changed offer has arrived")
    assert "has another digest" in group.site("site-a", "approve", "one", read, status=1)
    assert not group.imports.exists()

    # Both studies run at once. They are held in their second round.
    for study in runs:
        group.approve_everywhere(study, offered[study])
    for study in runs:
        group.until(lambda study=study: len(group.ledger("site-a", study, "training")) == 2, f"{study} is in round 2")

    # A service that is killed continues with the certificates that it has.
    def own_keys():
        found = (group.place("site-a", study).glob("state/**/*") for study in runs)
        files = [file for each in found for file in each if file.is_file() and "bundle" not in file.parts]
        return {file: file.read_bytes() for file in files if b"PRIVATE KEY" in file.read_bytes()}

    before = own_keys()
    assert len(before) >= 2
    group.serving["site-a"].kill()
    group.serving["site-a"].wait()
    group.serve("site-a")
    for study in runs:
        group.until(lambda study=study: len(group.ledger("site-a", study, "terms")) > 1, f"site-a is back in {study}")
    group.hold.unlink()
    for study, process in runs.items():
        assert process.wait(HANG_SECONDS) == 0, group.logs()
        group.assert_all_have_the_model(study, group.root / study / "model.safetensors")
    assert own_keys() == before
    # The sites' mean is 16, and each round halves the distance to it. Version 3 is the first with a loss of 6.
    assert load_file(group.place("site-c", "two") / "model.safetensors")["mean"] == pytest.approx([14])
    assert (group.place("site-b", "one") / "code" / "learner.py").read_text() == f"{LEARNER}\n"

    # The counts of a data set hold over both studies.
    used = sum(len(group.ledger("site-b", study, "training")) for study in runs)
    left = group.metisfl("ledger", group.place("site-b", "one") / "state", "--left", user="site-b")
    assert re.search(rf"trainings +{used} of 20 used", left)
    group.edit("site-b", lambda spec: spec["datasets"]["values"]["policy"].update(maxTrainings=used))

    # A spec that becomes wider after its approval ends the learner.
    third = run("three")
    offered = group.offer("three")
    third.terminate()
    third.wait(HANG_SECONDS)
    shown = group.site("site-b", "show", "three")
    assert "the same as approved for" in shown
    assert f"maxTrainings: all {used} trainings have been used" in shown
    run("three", "--resume", "--set", "learner.parameters.more=1")
    group.approve("site-c", "three", re.search(r"site-c: offered three as (\w+)", offered)[1])
    group.until_state("site-c", "three", "refused")
    assert "spec.approval: the site has not approved this value of parameter 'more'" in group.site("site-c", "list")
    assert "exit status 8" in (group.root / "site-c.log").read_text()
    assert not group.ledger("site-c", "three", "training")
    assert "or offer the study: metisfl offer " in (group.root / "three.log").read_text()
    group.offer("three")
    assert "three  waiting" in group.site("site-c", "list")
    assert group.study("site-c", "three").offer.terms.parameters == {"more": "1"}


def test_three_sites_take_part_in_two_studies_with_one_approval_each(consortium):
    group = consortium(SITES, {"maxTrainings": 20, "minBatchSize": 16})
    five_checks(group, group.run)


@pytest.mark.slow
def test_sites_that_can_only_dial_out(consortium):
    """The coordinator and each site have a network of their own, with only loopback. A relay at each site carries
    connections to the coordinator's ports through Unix sockets, and nothing leads the other way."""
    try:
        isolated = in_namespace()
    except CompareError as error:
        pytest.skip(str(error))
    if shutil.which("socat") is None:
        pytest.skip("socat is not installed")
    group = consortium(SITES, {"maxTrainings": 20, "minBatchSize": 16})
    ports = group.ports = {"one": 50061, "two": 50062, "three": 50063}

    def with_relays(*relays):
        started = "".join(f"(cd {group.root} && exec setpriv --pdeathsig KILL socat {each}) & " for each in relays)
        return [*isolated, "sh", "-c", f'{started}exec "$@"', "sh"]

    out = (f"TCP-LISTEN:{port},bind=127.0.0.1,fork UNIX-CONNECT:{port}.socket" for port in ports.values())
    group.prefix = dict.fromkeys(SITES, with_relays(*out))

    def run(study, *options, **spec):
        port = ports[study]
        prefix = with_relays(f"UNIX-LISTEN:{port}.socket,fork,unlink-early TCP:127.0.0.1:{port}")
        return group.run(study, *options, prefix=prefix, **spec)

    five_checks(group, run)
    networks = {
        Path(f"/proc/{pid}/ns/net").readlink() for pid in (os.getpid(), *(each.pid for each in group.serving.values()))
    }
    assert len(networks) == 4


def test_pause_resume_known_code_and_decline_behind_a_launcher(consortium):
    group = consortium(SITES[:1])
    # Like most launchers, it does not pass signals on.
    launcher = ["sh", "-c", 'echo "$0" > {study}/launched; "$@"; exit $?', "{data}"]
    group.edit("site-a", lambda spec: spec.update(launcher=launcher, approval="KnownCode"))
    group.serve("site-a")
    group.hold.touch()
    first = group.run("one")
    group.approve_everywhere("one", group.offer("one"))
    group.until(lambda: len(group.ledger("site-a", "one", "training")) == 2, "round 2 has begun")
    assert (group.place("site-a", "one") / "launched").read_text().strip() == str(group.root / "site-a.txt")
    group.site("site-a", "pause", "one")
    outcome = group.place("site-a", "one") / "state" / "outcome.json"
    group.until(outcome.exists, "the learner has stopped")
    assert json.loads(outcome.read_text())["outcome"] == "Stopped"
    group.until(lambda: "paused" in (group.root / "one.log").read_text().lower(), "the coordinator sees the pause")
    group.hold.unlink()
    group.site("site-a", "resume", "one")
    assert first.wait(HANG_SECONDS) == 0, group.logs()

    # Known code is no consent to plain updates.
    group.edit("site-a", lambda spec: spec["datasets"]["values"].update(policy={"plainUpdates": True}))
    second = group.run("two", termination={"maxRounds": 1})
    group.offer("two")
    assert second.wait(HANG_SECONDS) == 0, group.logs()
    group.assert_all_have_the_model("two", group.root / "two" / "model.safetensors")

    imports = group.imports.read_text()
    (group.project / "learner.py").write_text(f"{LEARNER}#")
    group.run("three")
    group.offer("three")
    assert "Study three: waiting" in group.site("site-a", "show", "three")
    group.site("site-a", "decline", "three")
    group.until(lambda: "declined" in (group.root / "three.log").read_text().lower(), "the coordinator is told")
    assert group.imports.read_text() == imports


@pytest.mark.slow
def test_sites_get_a_usable_model_with_ckks_and_selection(consortium):
    pytest.importorskip("_sealapi_cpp")  # Importing `tenseal` can abort this process.
    group = consortium(SITES)
    key = group.root / "model.key"
    group.metisfl("key", "new", "-o", key)
    spec = with_tutorial(group, modelKey=str(key))
    privacy = {"secureAggregation": {"type": "Ckks", "minContributors": 3}}
    selection = {"type": "RoundRobin", "roundRobin": {"learners": 3}, "minLearners": 3}
    run = group.run("one", "--key", key, privacy=privacy, selection=selection, **spec)
    group.approve_everywhere("one", group.offer("one"))
    assert run.wait(HANG_SECONDS) == 0, group.logs()
    group.assert_all_have_the_model("one", group.root / "one" / "model.safetensors")
    table = ROOT / "examples" / "own-data" / "data" / "hospital-a.csv"
    command = [sys.executable, "code/predict.py", "model.safetensors", table]
    printed = subprocess.run(command, cwd=group.place("site-a", "one"), capture_output=True, text=True, check=True)
    assert "row 5: benign with probability" in printed.stdout


@pytest.mark.usefixtures("preloaded_torch")
def test_a_privacy_budget_holds_over_two_studies(consortium):
    group = consortium(SITES[:1], {"differentialPrivacy": {"maxEpsilon": "3"}})
    spec = with_tutorial(group)
    spec["table"] |= {"statistics": "Disabled", "scaling": "Range"}
    privacy = {"differentialPrivacy": {"unit": "Example", "epsilon": "2.5", "delta": "0.00001", "clipNorm": "1"}}
    spent = []
    for study in ("one", "two"):
        run = group.run(study, privacy=privacy, **spec)
        group.approve_everywhere(study, group.offer(study))
        assert run.wait(HANG_SECONDS) == 0, group.logs()
        left = group.metisfl("ledger", group.place("site-a", study) / "state", "--left", user="site-a")
        spent.append(float(re.search(r"([\d.]+) of 3 spent", left)[1]))
    # On its own, the second study would have brought the total to about 3.6.
    assert spent == pytest.approx([2.5, 3], abs=0.05)
