"""Plays a scenario to its end, and has every version recomputed.

Every wait is for a condition. Only how long something stays stopped or stalled is a time, as that is the fault itself.
"""

import asyncio
import json
import os
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

from tests.faults.federation import LEASE_SECONDS, FederationError, Proxy, RunningFederation, Site, running
from tests.faults.oracle import Record, recompute
from tests.faults.scenario import OF_MERGER, Fault, Kind, Moment, Scenario, TransferKind
from tests.support.transfer_processes import transfer_processes_of

SHORT_SECONDS = 0.2


async def play(scenario: Scenario, folder: Path, proxy: Proxy | None = None) -> int:
    """The number of versions that were made and are right. Raises AssertionError when anything is wrong."""
    async with played(scenario, folder, proxy) as record:
        return recompute(record)


@asynccontextmanager
async def played(scenario: Scenario, folder: Path, proxy: Proxy | None = None) -> AsyncIterator[Record]:
    """Runs a scenario with its faults to the end. A disk of its own stays mounted during the block."""
    async with running(scenario, folder, proxy) as federation:
        for fault in scenario.faults:
            target = federation.group if fault.in_group else federation
            await target.until(await _moment(target, fault), f"the moment of: {fault}")
            await _inflict(target, _aimed(target, fault))
        yield await _finish(federation)


async def _finish(federation: RunningFederation) -> Record:
    """Waits until a federation and its group are complete and their processes have ended."""
    await federation.until(lambda: federation.final, f"the end of the federation in {federation.folder}")
    if federation.document["state"] != "Complete":
        raise FederationError(f"it ended as {federation.document['state']}: {federation.document['message']}")
    sites = federation.sites
    await federation.until(lambda: all(site.process.exit_status == 0 for site in sites), "the learners ended")
    await federation.end_controller()
    group = federation.group and await _finish(federation.group)
    journals = [site.journal.read() for site in sites]
    return Record(
        federation.scenario, federation.state, journals, federation.deaths, federation.shown, group, federation.key_file
    )


async def _moment(federation: RunningFederation, fault: Fault) -> Callable[[], bool]:
    """Whether it has come, or is past."""
    site, base = federation.sites[fault.learner], fault.version - 1
    await federation.until(lambda: federation.made(base) or federation.final, f"version {base}")
    up, down = site.link.up, site.link.down
    amount = int(fault.share * federation.scenario.transfer_bytes)

    def noted(event: str) -> bool:
        return any(entry.event == event and entry.base >= base for entry in site.journal.read())

    conditions: dict[Moment, Callable[[], bool]] = {
        Moment.ASKED: lambda: noted("asked"),
        Moment.TRAINED: lambda: noted("trained"),
        Moment.ACCEPTED: lambda: noted("OUTCOME_ACCEPTED"),
        Moment.SUMMED: lambda: (federation.state / "masked-sum.safetensors").exists(),
        Moment.MERGING: lambda: _merger(federation, "merging", base) is not None,
        Moment.MERGED: lambda: _merger(federation, "merged", base) is not None,
        Moment.WRITTEN: lambda: federation.made(fault.version),
        Moment.UPLOADING: lambda: site.link.up - up >= amount,
        Moment.DOWNLOADING: lambda: site.link.down - down >= amount,
    }
    return lambda: conditions[fault.moment]() or federation.made(fault.version + 1) or federation.final


def _merger(federation: RunningFederation, event: str, base: int) -> int | None:
    """The learner that was the last to note this event of a merge, from this version or a later one."""
    noted = [
        (entry.base, entry.task, number)
        for number, site in enumerate(federation.sites)
        for entry in site.journal.read()
        if entry.event == event and entry.base >= base
    ]
    return max(noted)[2] if noted else None


def _aimed(federation: RunningFederation, fault: Fault) -> Fault:
    merger = _merger(federation, "merging", fault.version - 1) if fault.moment in OF_MERGER else None
    return fault if merger is None else replace(fault, learner=merger)


async def _inflict(federation: RunningFederation, fault: Fault) -> None:
    site = federation.sites[fault.learner]
    match fault.kind:
        case Kind.KILL_CONTROLLER:
            federation.controller.kill()
        case Kind.FULL_DISK | Kind.READ_ONLY_DISK:
            await _lose_disk(federation, fault)
        case Kind.KILL_LEARNER:
            site.process.kill()
            federation.start_learner(site)
        case Kind.STOP_CONTROLLER:
            federation.controller.signal(signal.SIGSTOP)
            await asyncio.sleep(LEASE_SECONDS + 0.5 if fault.long else SHORT_SECONDS)
            if fault.long:
                federation.deadlines.check_all_leases_once()
            federation.controller.signal(signal.SIGCONT)
        case Kind.STOP_LEARNER:
            site.process.signal(signal.SIGSTOP)
            await _last(federation, fault, site)
            site.process.signal(signal.SIGCONT)
        case TransferKind.KILL:
            _signal_transfer_processes(federation, signal.SIGKILL)
        case TransferKind.STOP:
            _signal_transfer_processes(federation, signal.SIGSTOP)
            await asyncio.sleep(SHORT_SECONDS)
            _signal_transfer_processes(federation, signal.SIGCONT)
        case Kind.CUT:
            site.link.cut()
        case Kind.STALL:
            site.link.stall()
            await _last(federation, fault, site)
            site.link.resume()
    if fault.kind.ends_controller:
        await federation.start_controller()
        # A learner can note the old controller's last answer after its death. No link has reached the new one yet.
        federation.deaths.append([len(site.journal.read()) for site in federation.sites])


def _signal_transfer_processes(federation: RunningFederation, signum: int) -> None:
    for process in transfer_processes_of(federation.controller.pid):
        with suppress(ProcessLookupError):
            os.kill(process, signum)


async def _last(federation: RunningFederation, fault: Fault, site: Site) -> None:
    """As long as this fault does."""
    if fault.long:
        with federation.deadlines.expiring(site.name):
            await federation.until(
                lambda: not federation.connected(site) or federation.final, f"{site.name} was missed"
            )
    else:
        await asyncio.sleep(SHORT_SECONDS)


async def _lose_disk(federation: RunningFederation, fault: Fault) -> None:
    """The controller has to end with status 3 and one sentence that names the place."""
    before = federation.log.stat().st_size
    if fault.kind is Kind.FULL_DISK:
        federation.disk.fill()
    else:
        federation.disk.turn_read_only()
    controller, federation.controller = federation.controller, None
    await federation.until(lambda: controller.exit_status is not None or federation.final, f"its end by {fault}")
    if controller.exit_status is None:
        controller.kill()  # all was done before: it goes on showing what there is
    else:
        said = federation.log.read_bytes()[before:].decode()
        errors = [line for line in map(json.loads, said.splitlines()) if line["level"] == "ERROR"]
        if controller.exit_status != 3 or len(errors) != 1 or str(federation.state) not in errors[0]["message"]:
            raise FederationError(f"{fault.kind}: exit status {controller.exit_status}, and it said\n{said}")
    federation.disk.mend()
