"""Scripts in jobs of a real Slurm on this machine: `apt-get install slurm-wlm`, as root.

Slurm's daemons listen on all addresses, so they run in a network namespace that only has the loopback device.
"""

import os
import shutil
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from metisfl.user_code.script_command import Command
from metisfl_learner.script.job import Job, ScriptError
from tests.conformance.rounds import context
from tests.integration.script.started_scripts import SCRIPT, ZEROS, task
from tests.support.waiting import HANG_SECONDS, eventually

PROGRAMS = ("slurmctld", "slurmd", "sbatch", "unshare", "nsenter", "ip")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(os.getuid() != 0 or not all(map(shutil.which, PROGRAMS)), reason="needs slurm-wlm and root"),
]

CONFIGURATION = """
ClusterName=test
SlurmctldHost={host}(127.0.0.1)
AuthType=auth/none
CredType=cred/none
SlurmUser=root
StateSaveLocation={folder}
SlurmdSpoolDir={folder}/spool
SlurmctldPidFile={folder}/slurmctld.pid
SlurmdPidFile={folder}/slurmd.pid
ProctrackType=proctrack/linuxproc
MpiDefault=none
SchedulerParameters=batch_sched_delay=0,sched_interval=1
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SlurmdParameters=config_overrides
NodeName={host} NodeAddr=127.0.0.1 CPUs=4
PartitionName=all Nodes=ALL Default=YES State=UP
PluginDir={plugins}
"""


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, timeout=HANG_SECONDS).stdout.strip()


@pytest.fixture(scope="module", autouse=True)
def slurm():
    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:

        def daemon(*command):
            process = stack.enter_context(subprocess.Popen(command))
            stack.callback(process.terminate)
            return process

        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="slurm-")))
        (plugins,) = Path(shutil.which("sbatch")).resolve().parents[1].glob("lib/*/slurm-wlm")
        host = socket.gethostname().partition(".")[0]
        (folder / "slurm.conf").write_text(CONFIGURATION.format(host=host, folder=folder, plugins=plugins))
        patch.setenv("SLURM_CONF", str(folder / "slurm.conf"))
        # Without a second address, getaddrinfo() finds none for IPv4.
        ready = f"ip link set lo up && ip address add 127.0.0.2/8 dev lo && touch {folder}/ready && exec sleep 3600"
        network = daemon("unshare", "--net", "sh", "-c", ready)
        eventually((folder / "ready").exists, "the network namespace exists")
        enter = ["nsenter", f"--net=/proc/{network.pid}/ns/net"]
        for name in ("sbatch", "squeue", "scancel", "sinfo"):
            (folder / name).write_text(f'#!/bin/sh\nexec {" ".join(enter)} {shutil.which(name)} "$@"\n')
            (folder / name).chmod(0o755)
        patch.setenv("PATH", str(folder), prepend=":")
        daemon(*enter, "slurmctld", "-D", "-i")
        daemon(*enter, "slurmd", "-D", "-d", shutil.which("slurmstepd"))
        eventually(lambda: output("sinfo", "--noheader", "--format=%t") == "idle", "the node is idle")
        yield


def queue() -> list[str]:
    return output("squeue", "--noheader", "--format=%j").split()


def test_a_job_trains_and_its_crash_is_reported(start):
    learner = start("sbatch", "--wait", "--wrap", f"{sys.executable} {SCRIPT} crash")
    assert learner.train(ZEROS, task(1)).weights["mean"].tolist() == [1, 1, 1]
    with pytest.raises(ScriptError, match="crashed in round 2"):
        learner.train(ZEROS, task(2))
    learner._close()
    eventually(lambda: not queue(), "the job has ended")


@pytest.mark.parametrize("command", ["sbatch", "sbatch --quiet", "sh wrapper.sh"])
def test_a_waiting_job_is_cancelled_and_others_stay(tmp_path, command):
    (tmp_path / "wrapper.sh").write_text('sbatch "$@" > /dev/null\n')
    other = output("sbatch", "--parsable", "--hold", "--job-name=other", "--wrap=true")
    job = Job(Command([*command.split(), "--wait", "--hold", "--wrap=true"], tmp_path), context(tmp_path))
    try:
        eventually(lambda: len(queue()) == 2, "the job is in the queue")
    finally:
        job.close()
        left = queue()
        output("scancel", other)
    assert left == ["other"]
