"""A consortium whose coordinator runs the service."""

import json
import re
import shutil
import sys

import yaml

from metisfl_coordinator.folder import CoordinatorFolder
from tests.support.consortium import Consortium
from tests.support.loopback import free_port
from tests.support.waiting import HANG_SECONDS


def free_address():
    return f"127.0.0.1:{free_port()}"


class ServedConsortium(Consortium):
    """The service notifies at once, by appending to a file. `prefix["coordinator"]` comes before its `serve`."""

    def __init__(self, root, names, endpoint=None, policy=None, **settings):
        endpoint = endpoint or free_address()
        super().__init__(root, names, policy, inbox=f"https://{endpoint}")
        self.folder = CoordinatorFolder(root / "coordinator")
        listen = ["--listen", endpoint] if endpoint.startswith("127.") else []
        self.coordinator("init", "--endpoint", endpoint, *listen, "--sign", root / "signing")
        shutil.copytree(root / "cards", self.folder.sites, dirs_exist_ok=True)
        self.configure(pollSeconds=1, waitSeconds=0, notify=["sh", "-c", "cat >> events.jsonl"], **settings)

    def coordinator(self, *arguments, status=0):
        return self.metisfl("coordinator", *arguments, "--dir", self.folder.root, status=status)

    def configure(self, **settings):
        document = yaml.safe_load(self.folder.settings_file.read_text())
        document["spec"] |= settings
        self.folder.settings_file.write_text(yaml.safe_dump(document))

    def serve_coordinator(self):
        # After a restart, the service's threads answer the sites while it starts the runs, so forking these could
        # inherit a lock. Any prefix makes it a new interpreter, which does not fork.
        prefix = self.prefix.get("coordinator", ("env",) if hasattr(self, "service") else ())
        self.service = self.start("service", "coordinator", "serve", "--dir", self.folder.root, prefix=prefix)
        self.until(self.folder.is_served, "the service runs")

    def kill_coordinator(self):
        self.service.kill()
        self.service.wait(HANG_SECONDS)

    def start_study(self, study, *options, status=0, **spec):
        (self.project / f"{study}.yaml").write_text(yaml.safe_dump(self.federation(study, **spec)))
        return self.coordinator("start", f"{study}.yaml", *options, status=status)

    def digest(self, site, started):
        """`started`: the output of `start`."""
        return re.search(rf"{site}: offered \S+ as (\w+)", started)[1]

    def events(self):
        file = self.folder.root / "events.jsonl"
        lines = file.read_text().split("\n")[:-1] if file.exists() else []
        return [(event["event"], event.get("study"), event.get("site")) for event in map(json.loads, lines)]

    def until_event(self, *event):
        self.until(lambda: event in self.events(), f"the coordinator is told {event}")

    def logs(self):
        files = [*self.folder.projects.glob("*/*.log"), *self.folder.studies.glob("*/logs/controller.log")]
        return "\n".join([super().logs(), *(f"--- {file}\n{file.read_text()[-1500:]}" for file in files)])


NEEDS_LINUX = {"condition": sys.platform != "linux", "reason": "the coordinator's service needs Linux"}
