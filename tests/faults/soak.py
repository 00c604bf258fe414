"""`python -m tests.faults.soak --minutes 60 --output FOLDER`: a controller with learners that come and go.

Its 50 learners are processes with certificates, each behind a link of its own. Every few seconds one of them is killed,
told to stop, cut off or stalled, and comes back after a while. Every ten seconds, the memory and the open files of the
controller are printed and written to soak.csv; soak.png has them as curves in the end.
"""

import argparse
import asyncio
import csv
import signal
import time
from collections.abc import Callable, Coroutine
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random
from typing import Any

from tests.faults.federation import RunningFederation, Site, running
from tests.faults.scenario import Scenario

LEARNERS = 50
LOOK_SECONDS = 10.0
LONGEST_ABSENCE_SECONDS = 60.0

SCENARIO = Scenario(
    seed=0,
    protocol="Synchronous",
    spec={
        "learnerGroups": [{"name": "site", "replicas": LEARNERS}],
        "protocol": {"synchronous": {"quorumPercent": 50, "roundDeadlineSeconds": 20}},
        "termination": {"maxRounds": 1_000_000},
        "security": {"tls": {"mode": "Auto"}},
    },
    learners=LEARNERS,
    size=25_000,
    tls=True,
    pace=100,
)


@dataclass(frozen=True)
class Look:
    """At the controller's process, from outside."""

    seconds: int
    rss_mib: float
    open_files: int
    threads: int
    connected: int
    version: int
    events: int
    """Times that a learner went, so far."""


def look(federation: RunningFederation, began: float, events: int) -> Look:
    process = Path(f"/proc/{federation.controller.pid}")
    status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
    document = federation.document
    return Look(
        seconds=round(time.monotonic() - began),
        rss_mib=round(int(status["VmRSS"].split()[0]) / 1024, 1),
        open_files=len(list((process / "fd").iterdir())),
        threads=int(status["Threads"]),
        connected=sum(learner["connected"] for learner in document["learners"]),
        version=document["committedRounds"],
        events=events,
    )


async def killed(federation: RunningFederation, site: Site, seconds: float) -> None:
    site.process.kill()
    await asyncio.sleep(seconds)
    federation.start_learner(site)


async def stopped(federation: RunningFederation, site: Site, seconds: float) -> None:
    """It leaves, as it should."""
    site.process.signal(signal.SIGTERM)
    await asyncio.sleep(seconds)
    site.process.kill()
    federation.start_learner(site)


async def cut(federation: RunningFederation, site: Site, seconds: float) -> None:
    """Again and again, as on a bad line."""
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        site.link.cut()
        await asyncio.sleep(5)


async def stalled(federation: RunningFederation, site: Site, seconds: float) -> None:
    site.link.stall()
    await asyncio.sleep(seconds)
    site.link.resume()


EVENTS: tuple[Callable[[RunningFederation, Site, float], Coroutine[Any, Any, None]], ...] = (
    killed,
    stopped,
    cut,
    stalled,
)


async def soak(seconds: float, folder: Path) -> list[Look]:
    random, looks, events = Random(0), [], 0
    away: dict[str, asyncio.Task[None]] = {}
    async with running(SCENARIO, folder, lease_seconds=20, all_leases_expire=True, observe_seconds=2.0) as federation:
        await federation.until(lambda: federation.document.get("committedRounds"), "a first version")
        began, next_look = time.monotonic(), 0.0
        with (folder / "soak.csv").open("w", newline="") as file:
            writer = csv.DictWriter(file, list(Look.__dataclass_fields__))
            writer.writeheader()
            while (now := time.monotonic() - began) < seconds:
                if now >= next_look:
                    looks.append(look(federation, began, events))
                    writer.writerow(asdict(looks[-1]))
                    file.flush()
                    print(*(f"{name} {value}" for name, value in asdict(looks[-1]).items()), sep="  ", flush=True)
                    next_look += LOOK_SECONDS
                there = [site for site in federation.sites if site.name not in away or away[site.name].done()]
                site = random.choice(there)
                for task in away.values():
                    if task.done():
                        task.result()
                away[site.name] = asyncio.create_task(
                    random.choice(EVENTS)(federation, site, random.uniform(1, LONGEST_ABSENCE_SECONDS))
                )
                events += 1
                await asyncio.sleep(random.uniform(1, 5))
        for task in away.values():
            task.cancel()
    return looks


def draw(looks: list[Look], path: Path) -> None:
    from matplotlib.figure import Figure

    figure = Figure(figsize=(9, 3), layout="constrained")
    minutes = [each.seconds / 60 for each in looks]
    for place, (title, of) in enumerate(
        (("controller's memory, MiB", "rss_mib"), ("open files", "open_files"), ("learners connected", "connected")), 1
    ):
        axes = figure.add_subplot(1, 3, place, title=title, xlabel="minutes")
        axes.plot(minutes, [getattr(each, of) for each in looks], linewidth=1)
        axes.set_ylim(bottom=0)
    figure.savefig(path, dpi=120)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--output", type=Path, required=True, help="a new folder")
    options = parser.parse_args()
    options.output.mkdir(parents=True)
    looks = asyncio.run(soak(options.minutes * 60, options.output.absolute()))
    draw(looks, options.output / "soak.png")


if __name__ == "__main__":
    main()
