"""A real Prometheus for tests: Debian's package has the server and promtool."""

import json
import os
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from benchmarks.compare.children import free_ports
from tests.support.waiting import HANG_SECONDS, eventually


def require(program: str) -> str:
    """Path of a program; the test is skipped without it, or fails where METISFL_REQUIRE_PROMETHEUS is 1."""
    found = shutil.which(program)
    if found is None:
        reason = f"{program} is not installed; it is in Debian's package prometheus"
        if os.environ.get("METISFL_REQUIRE_PROMETHEUS") == "1":
            pytest.fail(reason)
        pytest.skip(reason)
    return found


@dataclass(frozen=True)
class Prometheus:
    address: str

    def query(self, expression: str, time: float) -> list[dict[str, Any]]:
        """The series that an instant query finds at a time; empty also while the server starts."""
        url = f"http://{self.address}/api/v1/query?{urllib.parse.urlencode({'query': expression, 'time': time})}"
        try:
            with urllib.request.urlopen(url, timeout=HANG_SECONDS) as answer:
                return json.load(answer)["data"]["result"]
        except urllib.error.HTTPError as error:
            with error:
                if error.code == 503:
                    return []
                raise AssertionError(f"{expression}: {error.read().decode()}") from None
        except ConnectionError:
            return []
        except urllib.error.URLError as error:
            if isinstance(error.reason, ConnectionError):
                return []
            raise


@contextmanager
def prometheus(folder: Path, scrapes: Iterable[tuple[float, str, Mapping[str, str]]]) -> Iterator[Prometheus]:
    """A server on loopback with recorded scrapes, so that a test need not last as long as they did. Each has its time,
    the target's answer, and the target's labels."""
    lines = []
    for time, text, target in scrapes:
        for sample in (each for family in text_string_to_metric_families(text) for each in family.samples):
            labels = ",".join(f"{name}={json.dumps(value)}" for name, value in {**sample.labels, **target}.items())
            lines.append(f"{sample.name}{{{labels}}} {sample.value} {time}\n")
    (folder / "scrapes.txt").write_text("".join([*lines, "# EOF\n"]))
    backfill = [require("promtool"), "tsdb", "create-blocks-from", "openmetrics", "scrapes.txt", "series"]
    subprocess.run(backfill, cwd=folder, check=True, timeout=HANG_SECONDS)
    with running(folder, {}) as server:
        yield server


@contextmanager
def running(folder: Path, configuration: Mapping[str, Any], program: Path | None = None) -> Iterator[Prometheus]:
    """A server on loopback with this configuration. By default, it is the `prometheus` on the path."""
    (folder / "prometheus.yaml").write_text(json.dumps(configuration))
    address = f"127.0.0.1:{free_ports(1)[0]}"
    program = program or Path(require("prometheus"))
    command = [program, f"--config.file={folder / 'prometheus.yaml'}", f"--web.listen-address={address}"]
    with (folder / "prometheus.log").open("wb") as log:
        process = subprocess.Popen([*command, f"--storage.tsdb.path={folder / 'series'}"], stdout=log, stderr=log)
    try:
        server = Prometheus(address)
        eventually(lambda: server.query("vector(1)", 0), "Prometheus answers", needs=[process])
        yield server
    finally:
        process.terminate()
        process.wait(HANG_SECONDS)
