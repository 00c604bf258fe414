"""A site that takes offers, installed by its chart."""

import json
import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from helm_python import Config
from helm_python.errors import HelmError

from metisfl_site.confinement import landlock
from metisfl_site.confinement.gaps import Gap
from metisfl_site.offers import confining
from tests.integration.confinement import targets

CHART = Path(__file__).resolve().parents[3] / "charts" / "metisfl-site"
INBOX = "/var/lib/metisfl/inbox"


@dataclass
class PodSite:
    """The site `a` in the pod site-0, and its coordinator, whose files are in `folder`."""

    lab: Any
    helm: Config
    image: str
    folder: Path

    def values(self, dataset, **spec):
        coordinator = (self.folder / "key.pub").read_text().strip()
        spec = {"inbox": INBOX, "pollSeconds": 1, "coordinator": coordinator, "datasets": {"rows": dataset}, **spec}
        return {"site": {"name": "a", "spec": spec}, "image": {"name": self.image}, "logFormat": "text"}

    def install(self, values):
        self.helm.install(CHART, "site", values, namespace=self.lab.namespace)
        self.until_logged("serving a")
        (self.folder / "sites").mkdir()
        (self.folder / "sites" / "a.pub").write_text(self.run("cat", "a.pub"))

    def run(self, *command):
        return self.lab.kubectl("exec", "-n", self.lab.namespace, "site-0", "--", *command)

    def until_logged(self, text):
        def logged():
            with suppress(AssertionError):  # kubectl fails while the pod starts.
                return text in self.lab.kubectl("logs", "-n", self.lab.namespace, "site-0")

        self.lab.until(f"the site logs {text!r}", logged)

    def approve(self, name):
        """Offer the federation, and approve it as the steward would."""
        lab, folder = self.lab, self.folder
        lab.until("the controller serves", lambda: lab.condition(name, "ControllerAvailable")[0] == "True")
        offered = lab.metisfl("offer", name, f"--sites={folder}/sites", f"--sign={folder}/key", f"--to={folder}/inbox")
        digest = re.search(r" as ([0-9a-f]+)", offered)
        assert digest, offered
        lab.kubectl("cp", "-n", lab.namespace, str(folder / "inbox"), f"site-0:{INBOX}")
        self.until_logged(f"{name}: waiting")
        self.run("metisfl", "site", "approve", name, digest[1])


@pytest.fixture
def site(restricted_lab, kubeconfig, images, tmp_path):
    restricted_lab.metisfl("offer", "--new-key", str(tmp_path / "key"))
    with Config(kubeconfig_path=kubeconfig, namespace=restricted_lab.namespace) as helm:
        yield PodSite(restricted_lab, helm, images["learner"], tmp_path)


@pytest.mark.slow
def test_a_site_in_a_pod_trains_and_notices_an_upgrade_that_weakens_it(site, tiny):
    tiny.code("study")
    tiny.start(
        "study",
        {"external": True, "maxLearners": 1},
        learner={"entrypoint": "tiny:Tiny", "sourceRef": {"name": "study"}, "dataset": "rows"},
        controller={"expose": {"type": "ClusterIP", "host": f"study-controller.{site.lab.namespace}.svc"}},
    )
    site.install(site.values({"policy": {"minExamples": 10}}))
    site.approve("study")
    assert tiny.until_ended("study", 2) == 2
    site.until_logged("study: ended")
    site.until_logged("study| ")

    with pytest.raises(HelmError, match=r"removes site\.spec\.datasets\.rows\.policy"):
        site.helm.upgrade(CHART, "site", site.values({}))
    site.helm.upgrade(CHART, "site", site.values({"policy": {"minExamples": 5}}))
    site.until_logged("policy.minExamples was 10 and is 5")
    report = site.run("metisfl", "site", "report")
    assert "study: ended" in report
    assert "policy.minExamples was 10 and is 5" in report


def test_a_study_in_a_restricted_pod_is_confined(site, tiny):
    # The node has this machine's kernel.
    if Gap.FILES in (gaps := confining.gaps()):
        pytest.skip("this kernel has no Landlock")
    lab, source = site.lab, Path(targets.__file__)
    # The pod has no user namespaces, which close further gaps of older kernels.
    rights, scopes = landlock.supported()
    if (rights, scopes) != (landlock.WRITE, 3):
        gaps |= {Gap.SIGNALS, Gap.TRUNCATION}
    accepted = sorted(map(str, {*gaps, Gap.SHARED_MEMORY} - {Gap.SCRIPT_NETWORK}))
    dataset = {"parameters": {"data": "/tmp/data.txt"}, "readable": ["/tmp/step"]}
    values = site.values(dataset, confinement="Required", acceptedGaps=accepted)
    values["site"]["spec"]["datasets"] = {"values": dataset}
    site.install(values | {"env": [{"name": "SITE_PASSWORD", "value": "secret"}]})
    site.run("sh", "-c", "echo 2 > /tmp/step")
    named = json.loads(site.run("python", "-c", source.read_text(), "/tmp")) | {"service": 1}
    code = {"curious.py": source.with_name("curious.py").read_text()}
    lab.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "one"}, "data": code})
    parameters = {"targets": json.dumps(named), "pretrained": "/tmp/step"}
    learner = {"entrypoint": "curious:Curious", "sourceRef": {"name": "one"}, "dataset": "values"}
    tiny.start(
        "one",
        {"external": True, "maxLearners": 1},
        learner=learner | {"parameters": parameters},
        controller={"expose": {"type": "ClusterIP", "host": f"one-controller.{lab.namespace}.svc"}},
    )
    site.approve("one")
    site.until_logged("one: ended")
    attempts = json.loads(re.search("attempts: (.*)", site.run("cat", "studies/one/learner.log"))[1])
    assert len(attempts) == 28
    assert {name for name, has_succeeded in attempts.items() if has_succeeded} <= targets.open_with(accepted)
    assert "This study has run confined, with the gaps" in site.run("metisfl", "site", "show", "one")
    assert site.run("ls", "studies/one/model.safetensors")
