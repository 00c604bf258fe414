"""A model in each kind of worker of a real gunicorn."""

import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import httpx
import pytest

from tests.support.waiting import HANG_SECONDS
from tests.unit.prediction.stored_runs import own_run

pytestmark = pytest.mark.extended

APPLICATION = """
import asyncio, time
from pathlib import Path
from metisfl import load, open_model, predict

model = load("run")
in_block = set()

def answer(path):
    _, call, number = path.split("/")
    if call == "open_model":
        with open_model("run"):
            in_block.add(number)
            time.sleep(0.05)
            together = len(in_block)
            in_block.remove(number)
        return str(together).encode()
    Path(number).write_text(number)
    predictions = model.predict(number) if call == "load" else predict("run", number)
    return str(int(predictions.columns["prediction"].item())).encode()

def wsgi(request, start):
    start("200 OK", [])
    return [answer(request["PATH_INFO"])]

async def asgi(scope, receive, send):
    if scope["type"] == "http":
        body = await asyncio.to_thread(answer, scope["path"])
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": body})
"""
EARLY_PATCH = "from gevent import monkey; monkey.patch_all()\n"


@contextmanager
def gunicorn(options):
    """Yield a client of a server with one worker, which therefore gets all requests."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"http://127.0.0.1:{listener.getsockname()[1]}"
        command = [sys.executable, "-m", "gunicorn", f"--bind=fd://{listener.fileno()}", "--no-control-socket"]
        limits = [f"--timeout={HANG_SECONDS:.0f}", "--graceful-timeout=5"]
        server = subprocess.Popen([*command, *limits, *options.split()], pass_fds=[listener.fileno()])
    with server, httpx.Client(base_url=address, timeout=HANG_SECONDS, trust_env=False) as client:
        try:
            yield client
        finally:
            server.terminate()


@pytest.mark.parametrize(
    ("options", "first_line"),
    [
        ("--preload -k gevent service:wsgi", ""),
        pytest.param("--preload -k gevent service:wsgi", EARLY_PATCH, marks=pytest.mark.slow, id="patched-early"),
        pytest.param("-k gevent service:wsgi", "", marks=pytest.mark.slow),
        pytest.param("--preload -k sync service:wsgi", "", marks=pytest.mark.slow),
        pytest.param("--preload -k gthread --threads=4 service:wsgi", "", marks=pytest.mark.slow),
        pytest.param("--preload -k asgi service:asgi", "", marks=pytest.mark.slow),
    ],
)
def test_requests_that_arrive_together_take_turns(options, first_line):
    own_run("weight * x[0]")
    Path("service.py").write_text(first_line + APPLICATION)

    def ask_together(call):
        return list(pool.map(lambda number: client.get(f"/{call}/{number}").text, [1, 2, 3, 4]))

    with gunicorn(options) as client, ThreadPoolExecutor(4) as pool:
        assert ask_together("load") == ["2", "4", "6", "8"]
        assert ask_together("predict") == ["2", "4", "6", "8"]
        assert ask_together("open_model") == ["1", "1", "1", "1"]
