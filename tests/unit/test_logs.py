"""What a process says at level DEBUG: its own lines, and not those of the libraries that it uses."""

import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, logging
from metisfl.logs import configure, logger
configure("text", "DEBUG")
import grpc.aio, hpack, numba
hpack.Encoder().encode([("a", "b")])
numba.njit(lambda x: x + 1)(1)
async def call():
    async with grpc.aio.insecure_channel("127.0.0.1:1"):
        pass
asyncio.run(call())
logger("metisfl.controller").debug("ours")
logging.getLogger("my_learner").debug("the user's")
"""


@pytest.mark.extended
def test_libraries_keep_their_internals_to_themselves() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)
    assert [line.split(maxsplit=2)[2] for line in done.stderr.splitlines()] == ["ours", "the user's"]
