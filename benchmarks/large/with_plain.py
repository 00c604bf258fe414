"""The least that a round needs: sites train, models travel over TCP, and the mean is synced to the disk.

It has no TLS, checksums, evaluation or recovery. Its arguments are `controller`, or `site NUMBER PORT`.
"""

import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import numpy as np
from numpy.typing import NDArray

from benchmarks.compare.training import rounds
from benchmarks.large.cases import Job

HOST = "127.0.0.1"
START_SECONDS = 300
JOB = Job.given()


def receive(connection: socket.socket, array: NDArray[np.float32]) -> None:
    view = array.data.cast("B")
    while view:
        count = connection.recv_into(view)
        if not count:
            raise ConnectionError("the other process has ended")
        view = view[count:]


def site(number: int, port: int) -> None:
    # PyTorch would count towards the controller's memory.
    from benchmarks.large import work

    model = work.Model()
    optimizer = work.adamw(model.parameters())
    arrays = [parameter.detach().numpy() for parameter in model.parameters()]
    with socket.create_connection((HOST, port)) as connection:
        for _ in range(JOB.rounds):
            for array in arrays:
                receive(connection, array)
            work.step(model, optimizer, number)
            for array in arrays:
                connection.sendall(array.data)


def controller() -> None:
    folder = rounds.given_folder()
    with socket.create_server((HOST, 0)) as server:
        server.settimeout(START_SECONDS)
        port = str(server.getsockname()[1])
        command = [sys.executable, "-m", __spec__.name, "site"]
        sites = [subprocess.Popen([*command, str(number), port]) for number in range(JOB.sites)]
        connections = [server.accept()[0] for _ in sites]

    model = np.random.default_rng(0).standard_normal(JOB.parameters, np.float32)
    model /= JOB.width**0.5
    updates = [np.empty_like(model) for _ in sites]

    def exchange(connection: socket.socket, update: NDArray[np.float32]) -> None:
        connection.sendall(model.data)
        receive(connection, update)

    with ThreadPoolExecutor(JOB.sites) as threads:
        for number in range(1, JOB.rounds + 1):
            list(threads.map(exchange, connections, updates))
            first, second, *others = updates
            np.add(first, second, out=model)
            for update in others:
                model += update
            model /= JOB.sites
            with (folder / "model").open("wb") as file:
                file.write(model.data)
                file.flush()
                os.fsync(file.fileno())
            rounds.marker(folder, number).touch()
    for process in sites:
        process.wait()


if __name__ == "__main__":
    if sys.argv[1] == "controller":
        controller()
    else:
        site(int(sys.argv[2]), int(sys.argv[3]))
