"""The commands of `metisfl bench`. Every one prints one JSON object on its last line with --json."""

import json
import os
import re
import signal
import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import click
from rich.console import Console
from rich.table import Table

from metisfl.spec.fields import quantity_bytes
from metisfl.wire.codecs import Codec
from metisfl_bench import fanin, lines, privacy, privacy_table, rounds, rounds_table
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.machine import machine
from metisfl_bench.processes import BenchError
from metisfl_controller import kernel_cache

_ERRORS = Console(stderr=True)
_OUTPUT = Console()


benchmarks = click.Group()

Command = Callable[..., Any]


def _common(command: Command) -> Command:
    """Add the options of every benchmark that moves or adds models."""
    for option in reversed(
        [
            click.option(
                "--learners", type=click.IntRange(1, 100_000), default=25, show_default=True, help="Number of learners."
            ),
            click.option(
                "--parameters",
                type=click.IntRange(1),
                default=1_000_000,
                show_default=True,
                help="Number of parameters of the model.",
            ),
            click.option(
                "--layout",
                type=click.Choice(list(LAYOUTS)),
                default="uniform16",
                show_default=True,
                help="How the parameters are divided into tensors.",
            ),
            click.option(
                "--rounds",
                "rounds_",
                type=click.IntRange(1),
                default=10,
                show_default=True,
                help="Number of repetitions.",
            ),
            click.option(
                "--json", "as_json", is_flag=True, help="Print the result as one JSON object on the last line."
            ),
        ]
    ):
        command = option(command)
    return command


_codec = click.option(
    "--codec",
    type=click.Choice([str(codec) for codec in Codec]),
    default="Float32",
    show_default=True,
    help="Value of spec.transport.codec.",
)


_memory_budget = click.option(
    "--memory-budget", metavar="QUANTITY", help="Value of spec.controller.memoryBudget, such as 2Gi."
)
_memory_limit = click.option(
    "--memory-limit", metavar="QUANTITY", help="Run the controller in a cgroup with this memory limit. Requires root."
)


@benchmarks.command("lines", short_help="Measure rounds in which each site has its own network link.")
@click.option("--sites", type=click.IntRange(1, 1000), default=4, show_default=True, help="Number of sites.")
@click.option("--parameters", type=click.IntRange(1), default=10_000_000, show_default=True,
              help="Number of parameters of the model.")  # fmt: skip
@click.option("--mbit", type=click.FloatRange(1, 100_000), multiple=True, default=[100.0], show_default=True,
              help="Mbit/s of a link in each direction. If repeated, the sites get these rates in turn.")  # fmt: skip
@click.option("--rtt", type=click.FloatRange(0, 2000), default=60, show_default=True,
              help="Time of a round trip in milliseconds.")  # fmt: skip
@click.option("--rounds", "rounds_", type=click.IntRange(1), default=3, show_default=True,
              help="Number of timed rounds.")  # fmt: skip
@click.option("--masked", is_flag=True, help="Use secure aggregation.")
@click.option("--train-seconds", type=click.FloatRange(0, 3600), default=0, show_default=True,
              help="Time of a site's training in each round. It is spent waiting, as for a GPU.")  # fmt: skip
@_codec
@click.option("--overlap", is_flag=True, help="Set spec.protocol.synchronous.overlap.")
@_memory_budget
@click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object on the last line.")
def lines_command(
    sites: int,
    parameters: int,
    mbit: tuple[float, ...],
    rtt: float,
    rounds_: int,
    masked: bool,
    train_seconds: float,
    codec: str,
    overlap: bool,
    memory_budget: str | None,
    as_json: bool,
) -> None:
    """Measure rounds in which each site has its own network link, relative to what the slowest link allows.

    Controller and learners run as they are deployed: with mutual TLS, evaluation, and every version on disk. A relay on
    loopback limits and delays each site's connection. The limit is the time for one download, one upload and two round
    trips, plus the training; with overlap, the longer of the two. It also reports the share of the time in which sites
    train, and the bytes in each direction relative to a model in float32.
    """
    of_run = lines.LinesBench(
        sites=sites,
        parameters=parameters,
        mbit=mbit,
        rtt_ms=rtt,
        rounds=rounds_,
        masked=masked,
        memory_budget=memory_budget,
        train_seconds=train_seconds,
        codec=codec,
        overlap=overlap,
    )
    _report("lines", as_json, lambda: lines.run(of_run, _tell))


@benchmarks.command("round", short_help="Measure whole rounds of a controller.")
@_common
@_codec
@click.option(
    "--compression",
    type=click.Choice(["None", "Zstd"]),
    default="None",
    show_default=True,
    help="Value of spec.transport.compression.type.",
)
@click.option("--connection", type=click.Choice(["shared", "own"]), default="shared", show_default=True,
              help="One connection for all learners of the load process, or one for each learner.")  # fmt: skip
@click.option(
    "--process-per-learner", is_flag=True, help="Start a load process for each learner instead of one for all."
)
@click.option("--checkpoint", is_flag=True, help="Write every model version to disk and sync it, as in production.")
@_memory_budget
@_memory_limit
@click.option(
    "--shaped", metavar="RATE", help="Limit the rate between load process and controller, such as 1gbit. Requires root."
)
@click.option("--tls", is_flag=True, help="Use mutual TLS with a connection for each learner, and measure its cost.")
@click.option("--transfer-processes", type=click.IntRange(0, 64), default=0,
              help="Value of spec.controller.transferProcesses. It implies --connection own.")  # fmt: skip
@click.option(
    "--no-stream", is_flag=True, help="Skip the plain sockets and gRPC streams that the round is compared with."
)
def round_command(
    learners: int,
    parameters: int,
    layout: str,
    rounds_: int,
    as_json: bool,
    codec: str,
    compression: str,
    connection: str,
    process_per_learner: bool,
    checkpoint: bool,
    memory_budget: str | None,
    memory_limit: str | None,
    shaped: str | None,
    tls: bool,
    transfer_processes: int,
    no_stream: bool,
) -> None:
    """Measure whole rounds of a controller, with learners that do not train.

    One warm-up round is followed by --rounds timed rounds. The learners use the real protocol over loopback. Their
    uploads are encoded only once, and their downloads are discarded. With --tls, the same rounds first run without TLS
    for comparison, and the same bytes are also sent over bare sockets and gRPC streams with the same TLS.
    """
    parameters_of_run = rounds.RoundBench(
        learners=learners,
        parameters=parameters,
        layout=layout,
        rounds=rounds_,
        codec=codec,
        compression=compression,
        shared_connection=connection == "shared",
        process_per_learner=process_per_learner,
        checkpoint=checkpoint,
        memory_budget=memory_budget,
        memory_limit=_bytes(memory_limit),
        shaped=shaped,
        tls=tls,
        references=not no_stream,
        transfer_processes=transfer_processes,
    )
    result = _measured("round", lambda: rounds.run(parameters_of_run, _tell))
    if as_json:
        click.echo(json.dumps(result))
    else:
        _OUTPUT.print(rounds_table.table(result))


@benchmarks.command("aggregate", short_help="Compare the weighted mean with the memory bandwidth.")
@_common
@click.option(
    "--threads", type=click.IntRange(1), help="Number of threads. By default, as many as the CPU limit allows."
)
def aggregate_command(
    learners: int, parameters: int, layout: str, rounds_: int, as_json: bool, threads: int | None
) -> None:
    """Measure the weighted mean of many models, relative to the memory bandwidth of this machine."""
    kernel_cache.prepare(os.environ)
    from metisfl_bench import aggregate

    of_run = aggregate.AggregateBench(learners, parameters, layout, rounds_, threads)
    _report("aggregate", as_json, lambda: aggregate.run(of_run, _tell))


@benchmarks.command("rules", short_help="Compare the cost of aggregation rules with FedAvg.")
@_common
@click.option("--rules", "names", metavar="NAMES", default="all", show_default=True,
              help="Rules to compare with FedAvg, such as Median,Krum.")  # fmt: skip
@click.option(
    "--threads", type=click.IntRange(1), help="Number of threads. By default, as many as the CPU limit allows."
)
def rules_command(
    learners: int, parameters: int, layout: str, rounds_: int, as_json: bool, names: str, threads: int | None
) -> None:
    """Measure the cost of aggregation rules, relative to FedAvg in the same run."""
    kernel_cache.prepare(os.environ)
    from metisfl_bench import rules

    known = {str(rule): rule for rule in rules.RULES}
    wanted = list(known) if names == "all" else names.split(",")
    if unknown := set(wanted) - set(known):
        raise click.BadParameter(f"{', '.join(sorted(unknown))}; known: {', '.join(known)}", param_hint="--rules")
    of_run = rules.RulesBench(learners, parameters, layout, rounds_, [known[name] for name in wanted], threads)
    _report("rules", as_json, lambda: rules.run(of_run, _tell))


@benchmarks.command("fanin", short_help="Measure many learners with a connection each.")
@click.option("--learners", type=click.IntRange(2, 10_000), default=10_000, show_default=True,
              help="Number of connections. First all are idle, then all take part in two rounds.")  # fmt: skip
@click.option("--participants", type=click.IntRange(1, 10_000), default=1_000, show_default=True,
              help="Number of learners in the timed rounds.")  # fmt: skip
@click.option(
    "--parameters", type=click.IntRange(1), default=10_000, show_default=True, help="Number of parameters of the model."
)
@click.option(
    "--layout",
    type=click.Choice(list(LAYOUTS)),
    default="uniform16",
    show_default=True,
    help="How the parameters are divided into tensors.",
)
@click.option(
    "--rounds", "rounds_", type=click.IntRange(1), default=5, show_default=True, help="Number of repetitions."
)
@_codec
@click.option(
    "--load-processes",
    type=click.IntRange(1, 100),
    default=4,
    show_default=True,
    help="Number of processes that run the learners.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object on the last line.")
def fanin_command(
    learners: int,
    participants: int,
    parameters: int,
    layout: str,
    rounds_: int,
    codec: str,
    load_processes: int,
    as_json: bool,
) -> None:
    """Measure many learners with a connection each: the controller's memory, and rounds relative to plain calls.

    It also reports the time for each learner and round, and the CPU time of the controller and of the load in it. CPU
    time is sampled every 50 ms, so it is only a rough figure for rounds under a second. Learners download the model of
    the first round. Later tasks include it if it is small.
    """
    of_run = fanin.FanInBench(
        learners=learners,
        participants=participants,
        parameters=parameters,
        layout=layout,
        rounds=rounds_,
        codec=codec,
        load_processes=load_processes,
    )
    _report("fanin", as_json, lambda: fanin.run(of_run, _tell))


def _sizes(_context: click.Context, _option: click.Parameter, texts: tuple[str, ...]) -> list[tuple[int, int]]:
    sizes = []
    for text in texts:
        found = re.fullmatch(r"([1-9][0-9]*)x([1-9][0-9]*)", text)
        if found is None:
            raise click.BadParameter("write the numbers of learners and parameters as in 50x1000000")
        sizes.append((int(found[1]), int(found[2])))
    return sizes


@benchmarks.command("privacy", short_help="Measure the cost of masks, encryption and noise.")
@_common
@click.option("--only", type=click.Choice(privacy.COLUMNS), multiple=True,
              help="Measure this column only. Can be repeated.")  # fmt: skip
@click.option("--table", "sizes", metavar="LEARNERSxPARAMETERS", multiple=True, callback=_sizes,
              help="Measure this size in place of --learners and --parameters, and print a Markdown table of the "
                   "schemes. Can be repeated.")  # fmt: skip
@_memory_budget
@_memory_limit
def privacy_command(
    learners: int,
    parameters: int,
    layout: str,
    rounds_: int,
    as_json: bool,
    only: tuple[str, ...],
    sizes: list[tuple[int, int]],
    memory_budget: str | None,
    memory_limit: str | None,
) -> None:
    """Measure rounds in the clear, with masks, with CKKS, in a swarm and with differential privacy: CPU time, bytes and
    accuracy.

    All learners do what real ones do, but for training. Figures are for one learner and round. The time of a round at
    100 Mbit/s for each site is computed from them. CKKS takes about a second for each learner, round and million
    parameters.
    """
    columns = only or (tuple(privacy_table.SCHEMES) if sizes else ())
    of_run = privacy.PrivacyBench(
        learners, parameters, layout, rounds_, columns, memory_budget=memory_budget, memory_limit=_bytes(memory_limit)
    )
    if not sizes:
        _report("privacy", as_json, lambda: privacy.run(of_run, _tell))
        return

    def run_all() -> dict[str, Any]:
        results = [privacy.run(replace(of_run, learners=count, parameters=size), _tell) for count, size in sizes]
        click.echo(privacy_table.markdown(results))
        return {"sizes": results}

    if as_json:
        _report("privacy", as_json, run_all)
    else:
        _measured("privacy", run_all)


@benchmarks.command("codecs", short_help="Measure the cost and the savings of codecs.")
@_common
@click.option("--codec", "codecs", type=click.Choice([str(codec) for codec in Codec]), multiple=True,
              help="Codec to measure. Can be repeated. By default, all codecs.")  # fmt: skip
@click.option("--shaped", metavar="RATE", default="1gbit", show_default=True,
              help="Rate of the slow link, in the notation of tc. Requires root.")  # fmt: skip
@click.option("--no-shaped", is_flag=True, help="Skip the measurement over the slow link.")
def codecs_command(
    learners: int,
    parameters: int,
    layout: str,
    rounds_: int,
    as_json: bool,
    codecs: tuple[str, ...],
    shaped: str,
    no_shaped: bool,
) -> None:
    """Measure codecs: size, speed, error, and the time of rounds over loopback and a slow link."""
    kernel_cache.prepare(os.environ)
    from metisfl_bench import codec_figures

    of_run = codec_figures.CodecBench(
        learners=learners,
        parameters=parameters,
        layout=layout,
        rounds=rounds_,
        codecs=codecs or tuple(Codec),
        shaped=None if no_shaped else shaped,
    )
    _report("codecs", as_json, lambda: codec_figures.run(of_run, _tell))


def _measured(name: str, run: Callable[[], dict[str, Any]]) -> dict[str, Any]:
    # On SIGTERM, a benchmark still ends its processes and removes its files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        return {"benchmark": name, "machine": machine(), **run()}
    except BenchError as error:
        raise click.ClickException(str(error)) from error


def _report(name: str, as_json: bool, run: Callable[[], dict[str, Any]]) -> None:
    result = _measured(name, run)
    if as_json:
        click.echo(json.dumps(result))
        return
    table = Table(title=f"bench {name}", title_justify="left")
    table.add_column("figure")
    table.add_column("value", justify="right")
    for key, value in result.items():
        if _is_of_several(value):
            _OUTPUT.print(_side_by_side(key, value))
        elif key not in ("benchmark", "machine"):
            table.add_row(key, _shown(value))
    _OUTPUT.print(table)


def _is_of_several(value: Any) -> bool:
    return isinstance(value, dict) and all(isinstance(each, dict) for each in value.values())


def _side_by_side(title: str, figures: dict[str, dict[str, Any]]) -> Table:
    """Return a table with the same figures of several things, in one column for each."""
    table = Table(title=title, title_justify="left")
    table.add_column("figure", overflow="fold")
    for name in figures:
        table.add_column(name, justify="right")
    for key in next(iter(figures.values())):
        table.add_row(key, *(_shown(each[key]) for each in figures.values()))
    return table


def _shown(value: Any) -> str:
    if isinstance(value, float):
        for unit, size in (("G", 1e9), ("M", 1e6)):
            if abs(value) >= size:
                return f"{value / size:,.3g} {unit}"
        return f"{value:,.4g}" if abs(value) < 1000 else f"{value:,.0f}"
    if isinstance(value, list):
        return ", ".join(_shown(each) for each in value)
    if isinstance(value, dict):
        return "\n".join(f"{name} {_shown(each)}" for name, each in value.items())
    if isinstance(value, int) and not isinstance(value, bool):
        return f"{value:,}"
    return str(value)


def _tell(text: str) -> None:
    _ERRORS.print(text, style="dim", highlight=False)


def _bytes(quantity: str | None) -> int | None:
    if quantity is None:
        return None
    if not re.fullmatch(r"(\d+)(Ki|Mi|Gi|K|M|G|)", quantity):
        raise click.BadParameter(f"'{quantity}' is not a quantity such as 2Gi", param_hint="--memory-limit")
    return quantity_bytes(quantity)
