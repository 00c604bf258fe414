"""External sites fine-tune a language model with masks, and fetch only its harmless files, once they have agreed."""

import hashlib
import json
import shutil
import sys
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import yaml
from click.testing import CliRunner

from metisfl.exits import LearnerExit
from metisfl_cli.main import main
from metisfl_site.confinement.probe import probe
from tests.frameworks.chat_samples import save_base, save_chats
from tests.support.consortium import Consortium
from tests.support.waiting import HANG_SECONDS

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="only Linux confines")]

COMMIT = "c0ffee00" * 5
SITES = ["served", "confined", "plain"]
ALLOWED = {"languageModels": True, "unrelatedTexts": True}


class Hub(BaseHTTPRequestHandler):
    """Serves the files of one folder as Hugging Face does, and lists those that are asked for."""

    def do_HEAD(self):
        files = {file.name: file.read_bytes() for file in self.server.folder.iterdir()}
        path = urlsplit(self.path).path
        if "/resolve/" in path:
            self.server.asked.append(Path(path).name)
            body = files[Path(path).name]
        elif "/tree/" in path:
            tree = [
                {"type": "file", "path": name, "size": len(files[name]), "oid": sha1(files[name])} for name in files
            ]
            body = json.dumps(tree).encode()
        else:
            siblings = [{"rfilename": name} for name in files]
            body = json.dumps({"id": "maker/tiny", "sha": COMMIT, "siblings": siblings}).encode()
        self.send_response(200)
        for name, value in {"Content-Length": len(body), "ETag": sha1(body), "X-Repo-Commit": COMMIT}.items():
            self.send_header(name, str(value))
        self.end_headers()
        return body

    def do_GET(self):
        self.wfile.write(self.do_HEAD())

    def log_message(self, *_):
        pass


def sha1(content):
    return hashlib.sha1(content).hexdigest()


class Sites(Consortium):
    def environment(self, name):
        return super().environment(name) | {"HF_HOME": str(self.root / f"{name}-models")}

    def join(self, site, study, policy, *options):
        file = self.root / f"{site}-policy.yaml"
        file.write_text(json.dumps({"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": policy}))
        own = [f"--policy={file}", f"--state-dir={self.root / site / study}", f"-pdata={self.root / site}.txt"]
        bundle = self.root / study / "bundles" / f"{site}.yaml"
        return self.start(site, "join", bundle, *own, *options, user=site, prefix=self.prefix.get(site, ()))


@pytest.fixture
def hub(tmp_path, monkeypatch):
    with ThreadingHTTPServer(("127.0.0.1", 0), Hub) as server:
        server.folder, server.asked = save_base(tmp_path / "base"), []
        for name in ("modeling.py", "pytorch_model.bin"):
            (server.folder / name).write_text("raise SystemExit")
        monkeypatch.setenv("HF_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("HF_HUB_OFFLINE", "0")
        monkeypatch.delenv("HF_HUB_ETAG_TIMEOUT", raising=False)  # A value for another hub can overflow the client.
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


def new_study(group, hub, conversations):
    """Return the fields of the project of `metisfl new` for external sites, with its base on the hub."""
    for site in SITES:
        save_chats(group.root / f"{site}.txt", site, count=conversations)
    options = [str(group.root / "new"), f"--data={group.root / 'plain.txt'}", f"--pretrained={hub.folder}"]
    assert CliRunner().invoke(main, ["new", *options]).exit_code == 0
    for name in ("learner.py", "requirements.txt"):
        shutil.copy(group.root / "new" / name, group.project)
    spec = yaml.safe_load((group.root / "new" / "federation.yaml").read_text())["spec"]
    learner = spec["learner"] | {"dataset": "values"}
    learner["parameters"] |= {"base": "maker/tiny", "revision": COMMIT}
    training = spec["training"] | {"learningRate": "0.01"}
    return {"learner": learner, "training": training, "evaluation": spec["evaluation"]}


def test_sites_take_part_through_an_offer_and_join(tmp_path, hub):
    gaps = sorted(map(str, probe().gaps))
    with closing(Sites(tmp_path, SITES, ALLOWED)) as group:
        group.edit("served", lambda spec: spec.update(confinement="Required", acceptedGaps=gaps))
        # New interpreters, because a fork would remember a temporary folder that is outside of its confinement.
        group.prefix = {"served": ["env"], "confined": ["env"]}
        group.serve("served")
        run = group.run("one", **new_study(group, hub, 200), privacy={"secureAggregation": {"type": "Masks"}})
        group.offer("one")
        digest = group.study("served", "one").offer.short_digest
        assert group.join("plain", "one", {}).wait(HANG_SECONDS) == LearnerExit.POLICY, group.logs()
        assert hub.asked == []

        group.approve("served", "one", digest)
        confined = ["--confine", *(f"--accept-gap={gap}" for gap in gaps)]
        processes = [group.join("confined", "one", ALLOWED, *confined), group.join("plain", "one", ALLOWED), run]
        for process in processes:
            assert process.wait(3 * HANG_SECONDS) == 0, group.logs()
        group.until_state("served", "one", "ended")
        assert "model.safetensors" in hub.asked
        assert {"modeling.py", "pytorch_model.bin"}.isdisjoint(hub.asked)
        assert group.ledger("served", "one", "masking")

        # The site's model still finds its base in the confinement, and has learned from the sites.
        printed = group.metisfl("evaluate", group.place("served", "one"), tmp_path / "plain.txt", "--json")
        scores = json.loads(next(line for line in printed.splitlines() if line.startswith("{")))
        assert scores["metrics"]["loss"] < 0.9 * scores["baseline"]["value"]


def test_sites_that_hold_out_too_few_stop_the_run_and_masked_metrics_give_it_a_loss(tmp_path, hub):
    with closing(Sites(tmp_path, SITES, ALLOWED)) as group:
        spec = new_study(group, hub, conversations=50)

        def ending(study, **masks):
            run = group.run(study, **spec, privacy={"secureAggregation": {"type": "Masks", **masks}})
            group.until((tmp_path / study / "bundles" / f"{SITES[-1]}.yaml").exists, f"{study} has started")
            for process in [*(group.join(site, study, ALLOWED) for site in SITES), run]:
                process.wait(3 * HANG_SECONDS)
            return json.loads((tmp_path / study / "summary.json").read_text())["document"]

        stopped = ending("clear")
        assert stopped["fault"] == "TerminationMetricMissing", group.logs()
        assert stopped["committedRounds"] <= 1
        assert "set privacy.secureAggregation.metrics to Masked" in stopped["message"]
        assert ending("masked", metrics="Masked")["best"]["version"] > 0, group.logs()
