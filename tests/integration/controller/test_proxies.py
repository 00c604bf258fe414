"""A whole federation through nginx and HAProxy, with a controller that is killed on the way.

METISFL_REQUIRE_PROXIES  1: a machine without them is a failure; without it the tests skip and say why
"""

import os
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest

from benchmarks.compare.children import free_ports
from metisfl.proto.v1 import controller_pb2 as pb
from tests.faults.federation import Proxy
from tests.faults.run import play
from tests.faults.scenario import Fault, Kind, Moment, Scenario
from tests.support.waiting import HANG_SECONDS, eventually

NGINX = """
daemon off;
pid {folder}/nginx.pid;
error_log stderr;
{section}
events {{}}
"""

NGINX_TCP = """
load_module /usr/lib/nginx/modules/ngx_stream_module.so;
stream {{
  server {{ listen 127.0.0.1:{port}; proxy_pass {target}; }}
}}
"""

NGINX_HTTP = """
http {{
  access_log off;
  client_body_temp_path {folder}/body;
  proxy_temp_path {folder}/proxy;
  fastcgi_temp_path {folder}/fastcgi;
  uwsgi_temp_path {folder}/uwsgi;
  scgi_temp_path {folder}/scgi;
  server {{
    listen 127.0.0.1:{port} http2;
    client_max_body_size 0;
    client_body_timeout 1h;
    location / {{
      grpc_pass grpc://{target};
      grpc_read_timeout 1h;
      grpc_send_timeout 1h;
    }}
  }}
}}
"""

NGINX_PAGE = (
    NGINX_HTTP.partition("  server")[0]
    + "server {{ listen 127.0.0.1:{port}; location /fl/ {{ proxy_pass http://{target}/; }} }} }}"
)

HAPROXY = """
defaults
  mode {mode}
  timeout connect 5s
  timeout client 1h
  timeout server 1h
frontend learners
  bind 127.0.0.1:{port} {protocol}
  default_backend controller
backend controller
  server controller {target} {protocol}
"""


def nginx(section: str) -> Callable[[Path, int, str], list[str]]:
    def prepared(folder: Path, port: int, target: str) -> list[str]:
        filled = section.format(folder=folder, port=port, target=target)
        (folder / "nginx.conf").write_text(NGINX.format(folder=folder, section=filled))
        return ["nginx", "-e", "stderr", "-p", str(folder), "-c", str(folder / "nginx.conf")]

    return prepared


def haproxy(mode: str, protocol: str) -> Callable[[Path, int, str], list[str]]:
    def prepared(folder: Path, port: int, target: str) -> list[str]:
        configuration = HAPROXY.format(mode=mode, protocol=protocol, port=port, target=target)
        (folder / "haproxy.cfg").write_text(configuration)
        return ["haproxy", "-db", "-f", str(folder / "haproxy.cfg")]

    return prepared


def require(program: str) -> None:
    if shutil.which(program) is None:
        words = f"{program} is not installed; Debian's packages are nginx, libnginx-mod-stream and haproxy"
        if os.environ.get("METISFL_REQUIRE_PROXIES") == "1":
            pytest.fail(words)
        pytest.skip(words)


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[[Callable[[Path, int, str], list[str]]], Proxy]]:
    """Makes a proxy of a configuration; it runs until the end of the test."""
    folder = tmp_path / "proxy"
    folder.mkdir()
    started: list[subprocess.Popen[bytes]] = []

    def starting(prepared: Callable[[Path, int, str], list[str]]) -> Proxy:
        def proxy(target: str) -> str:
            [port] = free_ports(1)
            with (folder / "log").open("wb") as log:
                started.append(subprocess.Popen(prepared(folder, port, target), stdout=log, stderr=log))
            eventually(lambda: started[0].poll() is not None or _answers(port), "the proxy listens")
            assert started[0].poll() is None, (folder / "log").read_text()
            return f"127.0.0.1:{port}"

        return proxy

    yield starting
    for process in started:
        process.terminate()
        process.wait(HANG_SECONDS)


def _answers(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


@pytest.mark.parametrize(
    ("configuration", "tls"),
    [
        pytest.param(nginx(NGINX_TCP), True, id="nginx stream"),
        pytest.param(haproxy("tcp", ""), True, id="haproxy mode tcp"),
        pytest.param(nginx(NGINX_HTTP), False, id="nginx grpc_pass"),
        pytest.param(haproxy("http", "proto h2"), False, id="haproxy mode http"),
    ],
)
async def test_a_federation_trains_through_a_proxy(
    configuration: Callable[[Path, int, str], list[str]], tls: bool, start: Callable[..., Proxy], tmp_path: Path
) -> None:
    require(configuration.__qualname__.partition(".")[0])
    killed = Fault(Kind.KILL_CONTROLLER, Moment.ASKED, version=2, learner=0, share=0.5, long=False)
    scenario = Scenario(
        seed=0,
        protocol="Synchronous",
        spec={
            "learnerGroups": [{"name": "site", "replicas": 2}],
            "controller": {"keepVersions": 100},
            "training": {"batchSize": 16},
            "aggregation": {"rule": "FedAvg"},
            "protocol": {"type": "Synchronous", "synchronous": {"quorumPercent": 100, "roundDeadlineSeconds": 60}},
            "termination": {"maxRounds": 4},
            "transport": {"codec": "Float32"},
            "security": {"tls": {"mode": "Auto" if tls else "Disabled"}},
        },
        learners=2,
        size=400_000,
        tls=tls,
        faults=(killed,),
    )
    assert await play(scenario, tmp_path, start(configuration)) == scenario.versions


async def test_a_receipt_reaches_the_learner_before_the_end_of_its_stream(
    start: Callable[..., Proxy], training: Any
) -> None:
    """HAProxy lets the end of a stream overtake what was sent just before."""
    require("haproxy")
    proxy = start(haproxy("http", "proto h2"))
    async with training() as (table, (player, *_), (task, *_)):
        await player.delivers(task)
        table.grpc = proxy(table.grpc)
        behind = table.player(player.id)
        behind.lease = player.lease
        for _ in range(5):
            assert (await behind.upload(task)).outcome == pb.OUTCOME_DUPLICATE


async def test_events_and_buttons_work_behind_nginx_with_default_settings(
    start: Callable[..., Proxy], served: Any, tmp_path: Path
) -> None:
    require("nginx")
    (tmp_path / "token").write_text("a-token-of-this-test")
    settings = {"METISFL_API_TOKEN_FILE": str(tmp_path / "token"), "METISFL_USER_ACTIONS": "true"}
    async with served(settings=settings) as table:
        origin = f"http://{start(nginx(NGINX_PAGE))(table.http)}"
        async with httpx.AsyncClient(base_url=f"{origin}/fl", timeout=HANG_SECONDS, trust_env=False) as client:
            client.headers["X-Metisfl-Token"] = "a-token-of-this-test"
            async with client.stream("GET", "/v1/events") as events:
                lines = events.aiter_lines()
                assert (await anext(lines)).startswith("id: ")
                assert (await anext(lines)).startswith("data: {")
            for site, status in (("cross-site", 403), ("same-site", 403), ("same-origin", 200)):
                paused = await client.post("/v1/pause", headers={"Origin": origin, "Sec-Fetch-Site": site})
                assert paused.status_code == status
