"""What a round is compared with: the same bytes between two processes that do nothing else with them.

`sockets` does it over TCP and `stream` over gRPC. Each is a program whose second argument is an `Exchange` as JSON. If
the first is `serve`, it prints its port and has the model. If that is a port, it is the learners, and prints the
seconds of every cycle.
"""

import json
import statistics
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal, TypedDict

from metisfl_bench.processes import BenchError, process

Reference = Literal["sockets", "stream"]
REFERENCES: tuple[Reference, ...] = ("sockets", "stream")

CIPHER_SUITE = "TLS_AES_128_GCM_SHA256"
"""What grpcio chooses on processors with instructions for AES. OpenSSL would choose the slower AES-256."""

# Python's `ssl` cannot set the suites of TLS 1.3.
_OPENSSL_CONFIGURATION = f"""\
openssl_conf = library
[library]
ssl_conf = ssl
[ssl]
system_default = connections
[connections]
Ciphersuites = {CIPHER_SUITE}
"""


class Tls(TypedDict):
    """The folders with the certificates of the two sides, and the name in the controller's."""

    controller: str
    learners: str
    server_name: str


@dataclass(frozen=True)
class Exchange:
    """As many streams as a round has learners, each with as many bytes as its model, first down and then up. They stay
    open from one cycle to the next, as a learner's do."""

    count: int
    nbytes: int
    cycles: int
    shared_connection: bool = False
    """Only gRPC can have several streams in one connection."""
    tls: Tls | None = None

    def bytes_per_second(self, measured: list[float]) -> float:
        """Return the rate of both directions together in the median cycle, without the first, which warms up."""
        return 2 * self.count * self.nbytes / statistics.median(measured[1:] or measured)


def measure(reference: Reference, exchange: Exchange, directory: Path, seconds: float = 600.0) -> list[float]:
    """Seconds of every cycle of all downloads and uploads. Raises BenchError."""
    program = ["-m", f"metisfl_bench.{reference}"]
    argument = json.dumps(asdict(exchange))
    configuration = directory / "openssl.cnf"
    configuration.write_text(_OPENSSL_CONFIGURATION)
    environment = {"OPENSSL_CONF": str(configuration)}
    with process([*program, "serve", argument], directory, environment=environment) as server:
        assert server.popen.stdout
        port = server.popen.stdout.readline().strip()
        server.check()
        with process([*program, port, argument], directory, environment=environment) as learners:
            assert learners.popen.stdout
            line = learners.popen.stdout.readline()
            learners.wait(seconds)
            if not line:
                raise BenchError(f"metisfl_bench.{reference} measured nothing:\n{learners.tail()}")
            measured: list[float] = json.loads(line)
            return measured
