"""Flower's SuperLink and a SuperNode for each learner, with TLS. Run it only through `benchmarks.compare.isolation`.

Both isolation modes of a SuperNode start a new process for each task, and the warm executors do not run ClientApps.
The pauses of 3 s between polls have no setting. The SuperExec keeps its pause of 1 s, because more polls would take CPU
time from the tasks. The SuperLink keeps its state in memory, and does not log requests or authenticate SuperNodes.
"""

from __future__ import annotations

from pathlib import Path

from benchmarks.compare.children import answers, free_ports
from benchmarks.compare.training import rounds, services
from benchmarks.compare.training.cases import Case
from benchmarks.compare.training.services import HOST

_PROJECT = f"""
[project]
name = "compare"
version = "1.0.0"

[tool.flwr.app]
publisher = "metisfl"

[tool.flwr.app.components]
serverapp = "{__package__}.flower_app:server"
clientapp = "{__package__}.flower_app:client"
"""


def deploy(learners: int, folder: Path) -> None:
    link_port, *node_ports = free_ports(1 + learners)
    link = f"{HOST}:{link_port}"
    services.write_certificate(folder)
    certificate = str(folder / services.CERTIFICATE)
    (folder / "config.toml").write_text(
        f'[superlink]\ndefault = "here"\n[superlink.here]\naddress = "{link}"\nroot-certificates = "{certificate}"\n'
    )
    app = folder / "app"
    app.mkdir()
    (app / "pyproject.toml").write_text(_PROJECT)

    with services.deployment({"FLWR_HOME": str(folder), "FLWR_LOG_LEVEL": "ERROR"}) as started:
        started.start(
            "flower-superlink", "--host", HOST, "--port", str(link_port), "--disable-runtime-dependency-installation",
            "--ssl-ca-certfile", certificate, "--ssl-certfile", certificate,
            "--ssl-keyfile", str(folder / services.KEY),
        )  # fmt: skip
        services.wait_for(started, lambda: answers(link_port), "the SuperLink")
        # With --stream, the log has the errors of the ServerApp.
        started.start("flwr", "run", str(app), "here", "--stream")
        for learner, port in enumerate(node_ports):
            started.start(
                "flower-supernode", "--superlink", link, "--root-certificates", certificate,
                "--host", HOST, "--port", str(port), "--node-config", f"partition-id={learner}",
            )  # fmt: skip


if __name__ == "__main__":
    deploy(Case.given().learners, rounds.given_folder())
