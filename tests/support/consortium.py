"""A coordinator and standing sites, driven through the command line."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import chdir

import numpy as np
import yaml
from click.testing import CliRunner

from metisfl_cli.main import main
from metisfl_site.offers.folder import SiteFolder
from tests.support.loopback import free_port
from tests.support.no_masks import declining_masks
from tests.support.waiting import HANG_SECONDS, eventually

LEARNER = '''
import os
import time
from pathlib import Path

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult

Path(os.environ["IMPORTS"]).open("a").write(f"{__file__}\\n")


class Mean(Learner):
    """Each round goes half of the way to the mean of the site's values."""

    def __init__(self, context):
        super().__init__(context)
        self.values = np.loadtxt(context.parameters["data"])
        self.train_examples = self.test_examples = len(self.values)

    def initial_weights(self):
        return {"mean": np.zeros(1, np.float32)}

    def train(self, weights, task):
        while task.round == 2 and Path(os.environ["HOLD"]).exists():
            time.sleep(0.05)
        mean = (weights["mean"] + self.values.mean()) / 2
        return TrainingResult({"mean": mean.astype(np.float32)}, examples=len(self.values))

    def evaluate(self, weights):
        return Evaluation(len(self.values), {"loss": float(abs(weights["mean"][0] - self.values.mean()))})
'''


def sha256(file):
    return hashlib.sha256(file.read_bytes()).hexdigest()


class Consortium:
    """Commands that end at once run in this process, which saves their imports. The others are forked
    (`tests.support.commands`), unless they have a prefix."""

    def __init__(self, root, names, policy=None, inbox=None):
        self.root, self.names, self.processes, self.serving = root, names, [], {}
        self.imports, self.hold, self.project = root / "imports", root / "hold", root / "project"
        self.ports = {}
        self.prefix = {}
        """For each site, what comes before its `serve`."""
        for folder in (self.project, root / "cards", root / "inbox"):
            folder.mkdir()
        (self.project / "learner.py").write_text(LEARNER)
        self.metisfl("offer", "--new-key", root / "signing")
        for number, name in enumerate(names):
            np.savetxt(root / f"{name}.txt", np.full(20, 8.0 * (number + 1)))
            options = ["--name", name, "--inbox", inbox or root / "inbox", "--coordinator", root / "signing.pub"]
            self.site(name, "init", "--no-confine", *options, "--dataset", f"values={root / name}.txt")
            self.edit(name, lambda spec: spec.update(pollSeconds=1))
            self.edit(name, lambda spec: spec["datasets"]["values"].update(policy=policy or {}))
            shutil.copy(root / name / f"{name}.pub", root / "cards")

    def close(self):
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            try:
                process.wait(HANG_SECONDS)
            finally:
                process.kill()

    def environment(self, name):
        state = {"XDG_STATE_HOME": str(self.root / f"{name}-home")}
        return {**state, "IMPORTS": str(self.imports), "HOLD": str(self.hold)}

    def metisfl(self, *arguments, user="coordinator", status=0):
        with chdir(self.project):
            result = CliRunner().invoke(
                main, list(map(str, arguments)), env=self.environment(user), catch_exceptions=False
            )
        assert result.exit_code == status, result.output
        return result.output

    def start(self, log, *arguments, user="coordinator", prefix=()):
        file, environment = self.root / f"{log}.log", self.environment(user)
        if prefix:
            with file.open("a") as output:
                command, variables = (
                    [*prefix, sys.executable, "-m", "metisfl", *map(str, arguments)],
                    os.environ | environment,
                )
                process = subprocess.Popen(command, cwd=self.project, env=variables, stdout=output, stderr=output)
        else:
            from tests.support import (
                commands,  # It compiles the kernels, which collecting the cluster's tests must not do.
            )

            process = commands.start(arguments, self.project, file, environment=environment)
        self.processes.append(process)
        return process

    def logs(self):
        files = [*self.root.glob("*.log"), *self.root.glob("*/studies/*/learner.log")]
        return "\n".join(f"--- {file}\n{file.read_text()[-1500:]}" for file in files)

    def until(self, condition, what):
        """Fails at once if a site's service fails meanwhile. One that the test has ended has no positive status."""

        def checked():
            failed = [name for name, service in self.serving.items() if (service.poll() or 0) > 0]
            assert not failed, f"the service of {failed[0]} failed before: {what}\n{self.logs()}"
            return condition()

        return eventually(checked, what, pause=0.1, state=self.logs)

    # ---- the coordinator

    def federation(self, study, **spec):
        groups = [{"name": name, "external": True, "maxLearners": 1} for name in self.names]
        defaults = {
            "learner": {"entrypoint": "learner:Mean", "dataset": "values"},
            "termination": {"maxRounds": 3},
            "selection": {"minLearners": len(self.names)},
            "learnerGroups": groups,
        }
        head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": study}}
        return {**head, "spec": declining_masks(defaults | spec)}

    def run(self, study, *options, prefix=(), **spec):
        (self.project / f"{study}.yaml").write_text(yaml.safe_dump(self.federation(study, **spec)))
        if study not in self.ports:
            self.ports[study] = free_port()
        options = (*options, "--listen", f"127.0.0.1:{self.ports[study]}")
        return self.start(study, "run", f"{study}.yaml", "--output", self.root / study, *options, prefix=prefix)

    def offer(self, study, source=None):
        if source is None:
            self.until((self.root / study / "bundles" / f"{self.names[-1]}.yaml").exists, f"{study} has started")
        options = ["--sites", self.root / "cards", "--sign", self.root / "signing", "--to", self.root / "inbox"]
        return self.metisfl("offer", *(source or [self.root / study]), *options)

    # ---- the sites

    def site(self, name, *arguments, status=0):
        return self.metisfl("site", *arguments, "--dir", self.root / name, user=name, status=status)

    def edit(self, name, change):
        file = self.root / name / "site.yaml"
        document = yaml.safe_load(file.read_text())
        change(document["spec"])
        file.with_suffix(".new").write_text(yaml.safe_dump(document))
        file.with_suffix(".new").replace(file)

    def serve(self, name):
        prefix = self.prefix.get(name, ())
        self.serving[name] = self.start(name, "site", "serve", "--dir", self.root / name, user=name, prefix=prefix)

    def study(self, name, study):
        folder = SiteFolder(self.root / name)
        self.until(lambda: study in folder.names(), f"{name} has the offer of {study}")
        return folder.study(study)

    def approve(self, name, study, digest):
        self.until(lambda: self.study(name, study).offer.short_digest == digest, f"{name} has the offer {digest}")
        self.site(name, "approve", study, digest)

    def approve_everywhere(self, study, offered):
        """`offered`: the output of `offer`."""
        for name in self.names:
            self.approve(name, study, re.search(rf"{name}: offered {study} as (\w+)", offered)[1])

    def until_state(self, name, study, state):
        def reached():
            result = self.study(name, study).result
            return result is not None and result.state == state

        self.until(reached, f"{study} is {state} at {name}")
        assert re.search(rf"^{study} +{state} ", self.site(name, "list"), re.MULTILINE)

    def place(self, name, study):
        return self.root / name / "studies" / study

    def ledger(self, name, study, kind):
        file = self.place(name, study) / "state" / "ledger.jsonl"
        lines = file.read_text().split("\n")[:-1] if file.exists() else []
        return [entry for entry in map(json.loads, lines) if entry["kind"] == kind]

    def assert_all_have_the_model(self, study, model):
        for name in self.names:
            self.until_state(name, study, "ended")
            assert sha256(self.place(name, study) / "model.safetensors") == sha256(model)
