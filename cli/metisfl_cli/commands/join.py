"""`metisfl join`."""

from __future__ import annotations

import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl.host.proxies import ignored_by_grpc
from metisfl_cli.commands.key import key_option
from metisfl_cli.parameters import parameters_option
from metisfl_site.confinement.gaps import ConfinementError, Gap

if TYPE_CHECKING:
    from collections.abc import Mapping

    from metisfl.sites.policy import PolicySpec
    from metisfl_driver.bundle import Bundle
    from metisfl_site.confinement.supervisor import Confinement, Inside
    from metisfl_site.environment import Site

SITES = Path("metisfl-sites")
"""The folder with the default state directories."""


@click.command(short_help="Join a federation from outside of its cluster.")
@click.argument("file", metavar="BUNDLE", type=click.Path(path_type=Path))
@click.argument("command", metavar="[-- COMMAND...]", nargs=-1)
@click.option(
    "--entrypoint",
    metavar="MODULE:CLASS",
    help="Python class of your learner.  [default: the entrypoint that the federation sets]",
)
@parameters_option
@click.option(
    "--output",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False),
    help="When the federation is complete, store its final model as DIR/model.safetensors, and its best version, "
    "if it keeps one, as DIR/best.safetensors.",
)
@click.option(
    "--decline", is_flag=True, hidden=True, help="Only tell the controller that this site does not take part."
)
@click.option(
    "--state-dir",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Folder for data that is kept over restarts, such as the learner's certificate.  "
    "[default: metisfl-sites/FEDERATION-GROUP]",
)
@click.option(
    "--ordinal",
    metavar="N",
    type=click.IntRange(min=0),
    help="Number of the learner in its group, from 0.  [default: chosen by the controller; 0 without TLS]",
)
@click.option(
    "--patience",
    metavar="SECONDS",
    type=click.FloatRange(min=1),
    default=86_400.0,
    help="How long to keep trying if the controller cannot be reached.  [default: 86400, one day]",
)
@click.option(
    "--aggregate",
    metavar="N",
    type=click.IntRange(min=0),
    help="Run an aggregator and N learners on this machine. The federation gets one update for all of them.",
)
@click.option(
    "--divide-rows",
    is_flag=True,
    help="With --aggregate: the learners on this machine read the same table, and each gets a part of its rows.",
)
@click.option(
    "--others",
    metavar="M",
    type=click.IntRange(min=1),
    help="With --aggregate: let up to M learners on other machines of your site join the aggregator, with the bundle "
    "that is written for them. Requires --listen.",
)
@click.option("--listen", metavar="HOST:PORT", help="Address of this machine that these learners connect to.")
@click.option(
    "--policy",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Your site's policy: which classes, parameters, batch sizes and metrics the federation may ask for, and how "
    "updates must be protected.",
)
@click.option(
    "--fixed-seeds",
    is_flag=True,
    help="Seed the global random generators from the round and the partition, so that training is reproducible. The "
    "controller can then reproduce these numbers, too.",
)
@click.option(
    "--share-errors",
    is_flag=True,
    help="If your learner fails, also send the exception's message to the controller. It may contain data. By default, "
    "only the exception's type is sent.",
)
@click.option(
    "--no-report",
    is_flag=True,
    help="Hide your site's metrics. The controller receives them and uses them for the federation's means, but "
    "neither stores nor shows them for your site.",
)
@click.option(
    "--no-sums",
    is_flag=True,
    help="Do not send the sums behind pooled metrics, such as the number of examples in each class. These metrics then "
    "lack your site's examples.",
)
@click.option(
    "--identity",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Your learner's identity key, for federations with secure aggregation whose sites do not rely on the "
    "controller: a private key of ssh-keygen -t ed25519. Needs --peers.",
)
@click.option(
    "--peers",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="The public identity keys of all learners, one per line, as in the .pub files of ssh-keygen.",
)
@click.option(
    "--confine",
    is_flag=True,
    help="Let the learner read only the system, the installation, the current folder and the parameter data, write "
    "only its state folder, and connect only to its controller.",
)
@click.option(
    "--readable",
    metavar="PATH",
    multiple=True,
    type=click.Path(path_type=Path, exists=True),
    help="With --confine: a further file or folder that the learner may read.",
)
@click.option(
    "--accept-gap",
    "accepted_gaps",
    metavar="NAME",
    multiple=True,
    type=click.Choice([gap.value for gap in Gap]),
    help="With --confine: start although this machine cannot enforce this part of the confinement.",
)
@click.option(
    "--variable",
    "passed_on",
    metavar="NAME",
    multiple=True,
    help="With --confine: a further environment variable that the learner gets.",
)
@click.option(
    "--copy-columns",
    type=click.Path(path_type=Path),
    hidden=True,
    help="The folder in which a study of a site's service gets the columns that the policy allows.",
)
@click.option(
    "--confinement", type=click.Path(path_type=Path), hidden=True, help="The file in which a site's service sets these."
)
@key_option("The model key, for federations whose models are encrypted. The learner then sends no update without it.")
def join(
    file: Path,
    command: tuple[str, ...],
    entrypoint: str | None,
    parameters: dict[str, str],
    output: Path | None,
    decline: bool,
    state_dir: Path | None,
    ordinal: int | None,
    patience: float,
    aggregate: int | None,
    divide_rows: bool,
    others: int | None,
    listen: str | None,
    policy: Path | None,
    fixed_seeds: bool,
    share_errors: bool,
    no_report: bool,
    no_sums: bool,
    identity: Path | None,
    peers: Path | None,
    confine: bool,
    readable: tuple[Path, ...],
    accepted_gaps: tuple[str, ...],
    passed_on: tuple[str, ...],
    copy_columns: Path | None,
    confinement: Path | None,
    key_file: Path | None,
) -> None:
    """Run a learner on this machine that takes part in a federation until the federation ends.

    BUNDLE is the file that `metisfl bundle` wrote for your site. The learner only opens outgoing connections, to one
    address and port. If https_proxy is set, it connects through that proxy. Python code is imported from the current
    folder and from PYTHONPATH. To run several learners on one machine, give each its own --state-dir.

    COMMAND starts your training script, in place of a class. It is never taken from the bundle or the controller.

    \b
    Exit status:
      0  the federation has ended
      2  invalid options
      3  the entrypoint cannot be used
      4  the learner's code failed
      5  the controller refused the learner
      6  the controller cannot be reached
      7  the learner's code hangs
      8  your policy does not allow what the federation asks for

    \b
    Examples:
      metisfl join bundle.yaml
      metisfl join bundle.yaml --entrypoint my_learner:MyLearner -p data=/data/train.parquet
      metisfl join bundle.yaml --policy site.yaml --output results
      metisfl join bundle.yaml -- torchrun --standalone --nproc-per-node 4 train.py
      metisfl join bundle.yaml --confine -p data=/data/train.parquet
      metisfl join bundle.yaml --key model.key
      metisfl join bundle.yaml --aggregate 4
      metisfl join bundle.yaml --aggregate 1 --others 19 --listen 10.0.0.5:50051
    """
    from metisfl import script_command
    from metisfl.variables import LearnerVariable
    from metisfl_cli.extras import require
    from metisfl_driver.bundle import BundleError, read_bundle
    from metisfl_site.environment import Site, SiteError, environment

    if (identity is None) != (peers is None):
        raise click.UsageError("--identity and --peers must be given together")
    if key_file is not None and aggregate is not None:
        raise click.UsageError("--key cannot be combined with --aggregate: an aggregator cannot read encrypted models")
    require("learner", "threadpoolctl")
    _check_aggregator(aggregate, others, listen)
    if divide_rows and aggregate is None:
        raise click.UsageError("--divide-rows requires --aggregate")
    if (readable or accepted_gaps) and not confine:
        raise click.UsageError("--readable and --accept-gap require --confine")
    if passed_on and not confine:
        raise click.UsageError("--variable requires --confine")
    if confine and aggregate is not None:
        raise click.UsageError("--confine cannot be combined with --aggregate: an aggregator listens for its learners")
    try:
        bundle = read_bundle(file)
    except BundleError as error:
        raise click.UsageError("\n".join(f"{file}: {problem}" for problem in error.problems)) from error
    except OSError as error:
        raise click.UsageError(f"{file}: cannot be read: {error.strerror or error}") from error
    if command and entrypoint is not None:
        raise click.UsageError("give either --entrypoint or a command")
    entrypoint = script_command.ENTRYPOINT if command else entrypoint or bundle.spec.entrypoint
    if entrypoint == script_command.ENTRYPOINT and not command and not decline:
        raise click.UsageError(
            f"this federation trains with a script; say how yours starts, as in: metisfl join {file} -- python train.py"
        )
    rules = None if policy is None else _read_policy(policy)
    _warn_of_others(file, bundle)
    if warning := ignored_by_grpc(bundle.spec.endpoint, os.environ):
        click.echo(warning, err=True)
    state_dir = (state_dir or SITES / _folder(bundle, ordinal)).absolute()
    of_record = {} if rules is None else _prepare_record(rules, state_dir)
    inside = None
    if confine or confinement:
        if confinement is None:
            _check_current_folder(readable)
        keys = [policy, identity, peers, key_file]
        given = _confinement(confinement, file, parameters, readable, accepted_gaps, keys)
        parameters = _with_allowed_columns(given.parameters, rules, copy_columns)
        given = given.model_copy(update={"parameters": parameters, "variables": [*given.variables, *passed_on]})
        inside = _confine(given, bundle, state_dir, rules, output, is_script=bool(command))
    else:
        parameters = _with_allowed_columns(parameters, rules, copy_columns)
    site = Site(
        entrypoint=entrypoint,
        parameters=parameters,
        state_dir=state_dir,
        ordinal=ordinal,
        patience=patience,
        import_path=Path.cwd(),
    )
    try:
        variables = environment(bundle, site, os.environ) | of_record
    except SiteError as error:
        raise click.ClickException(str(error)) from error
    if policy is not None:
        variables[LearnerVariable.POLICY] = str(policy.absolute())
    if command:
        variables |= script_command.Command(command, Path.cwd()).variables()
    if divide_rows:
        variables[LearnerVariable.DIVIDE_ROWS] = "true"
    if fixed_seeds:
        variables[LearnerVariable.FIXED_SEEDS] = "true"
    if share_errors:
        variables[LearnerVariable.SHARE_ERRORS] = "true"
    if no_report:
        variables[LearnerVariable.SHARE_METRICS] = "false"
    if no_sums:
        variables[LearnerVariable.SHARE_SUMS] = "false"
    if identity is not None:
        variables[LearnerVariable.IDENTITY] = str(identity.absolute())
    if peers is not None:
        variables[LearnerVariable.PEERS] = str(peers.absolute())
    if key_file is not None:
        variables[LearnerVariable.MODEL_KEY_FILE] = str(key_file.absolute())
    if output is not None:
        variables[LearnerVariable.OUTPUT_DIR] = str(output.absolute())
    if decline:
        variables[LearnerVariable.DECLINE] = "true"
    elif aggregate is not None:
        sys.exit(_aggregate(site, aggregate, others or 0, listen, variables))
    if inside is not None:
        variables = inside.variables(variables)
    # The learner replaces this process, so signals, output and exit status are its own.
    os.execve(sys.executable, [sys.executable, "-P", "-m", "metisfl_learner"], variables)


def _with_allowed_columns(parameters: dict[str, str], policy: PolicySpec | None, folder: Path | None) -> dict[str, str]:
    """With a folder, copy the allowed columns into it, and return the parameters for reading that copy."""
    if folder is None or policy is None:
        return parameters
    from metisfl_site.offers import OfferError, allowed_columns

    try:
        return allowed_columns.copy(parameters, allowed_columns.of_policy(policy) or [], folder)
    except OfferError as error:
        raise click.UsageError(str(error)) from error


def _check_current_folder(readable: tuple[Path, ...]) -> None:
    """Services start in the root folder, and logins in the home folder. Neither holds only code."""
    from metisfl.sites import SITE_KEY

    here, home = Path.cwd(), Path(os.environ.get("HOME") or os.sep).resolve()
    if (home.is_relative_to(here) or (here / SITE_KEY).exists()) and here not in map(Path.resolve, readable):
        raise click.UsageError(
            f"a confined learner reads the whole current folder, and {here} holds your home folder or a site's key; "
            "start in a folder that holds only the code, or add --readable ."
        )


def _confinement(
    file: Path | None,
    bundle: Path,
    parameters: Mapping[str, str],
    readable: tuple[Path, ...],
    accepted_gaps: tuple[str, ...],
    keys: list[Path | None],
) -> Confinement:
    """`file`: from a site's service. `keys`: the files of other options, which the learner reads."""
    from metisfl.variables import LearnerVariable
    from metisfl_site.confinement.supervisor import Confinement

    given = Confinement() if file is None else Confinement.model_validate_json(file.read_bytes())
    inherited = (LearnerVariable.IDENTITY, LearnerVariable.PEERS, LearnerVariable.MODEL_KEY_FILE)
    files = [*keys, parameters.get("data"), *map(os.environ.get, inherited)]
    log = os.environ.get(LearnerVariable.TERMINATION_LOG)
    return Confinement(
        code=given.code,
        readable=[*given.readable, Path.cwd(), *(Path(each).absolute() for each in (*readable, *files) if each)],
        writable=[*given.writable, *([Path(log)] if log and Path(log).is_file() else [])],
        hidden=[*given.hidden, bundle.absolute(), *([SITES.absolute()] if file is None else [])],
        accepted_gaps=[*given.accepted_gaps, *map(Gap, accepted_gaps)],
        variables=given.variables,
        parameters={**given.parameters, **parameters},
    )


def _confine(
    given: Confinement,
    bundle: Bundle,
    state_dir: Path,
    rules: PolicySpec | None,
    output: Path | None,
    *,
    is_script: bool,
) -> Inside:
    """Returns in the confined process."""
    from metisfl.sites.record import Record, records_folder
    from metisfl.variables import LearnerVariable
    from metisfl_site.confinement.supervisor import confine

    if rules is None and os.environ.get(LearnerVariable.POLICY):
        raise click.UsageError(f"with --confine, give the policy with --policy instead of {LearnerVariable.POLICY}")
    record = None
    if (folder := records_folder(os.environ, state_dir)) is not None:
        given = given.model_copy(update={"hidden": [*given.hidden, folder]})
        record = None if rules is None else Record(folder, rules.dataset)
    try:
        return confine(
            given, bundle.spec.endpoint, state_dir, record, output and output.absolute(), is_script=is_script
        )
    except (ConfinementError, OSError) as error:
        raise click.UsageError(str(error)) from error


def _read_policy(file: Path) -> PolicySpec:
    from metisfl.sites.policy import read_policy
    from metisfl.spec import SpecError

    try:
        return read_policy(file)
    except SpecError as error:
        raise click.UsageError("\n".join(f"{file}: {problem}" for problem in error.problems)) from error


def _prepare_record(policy: PolicySpec, state_dir: Path) -> dict[str, str]:
    """Add the other default state directories to the data set's record, because earlier releases kept limits there.
    Returns the variables with which all processes of the site find the record."""
    from metisfl.sites.budget_file import RecordError
    from metisfl.sites.record import Record, limits_of, records_folder
    from metisfl.variables import LearnerVariable

    if (folder := records_folder(os.environ, state_dir)) is None:
        return {}
    if limits_of(policy):
        others = (found for found in sorted(SITES.glob("*/")) if found.resolve() != state_dir.resolve())
        try:
            Record(folder, policy.dataset).adopt(others)
        except RecordError as error:
            raise click.UsageError(str(error)) from error
    return {LearnerVariable.BUDGET_DIR: str(folder)}


def _check_aggregator(aggregate: int | None, others: int | None, listen: str | None) -> None:
    if aggregate is None and (others or listen):
        raise click.UsageError("--others and --listen require --aggregate")
    if (others is None) != (listen is None):
        raise click.UsageError("--others and --listen require each other")
    if aggregate == 0 and not others:
        raise click.UsageError("an aggregator needs learners: set --aggregate to 1 or more, or use --others")


def _aggregate(site: Site, learners: int, others: int, listen: str | None, variables: Mapping[str, str]) -> int:
    from rich.console import Console

    from metisfl.display.warnings import closing_lines
    from metisfl.exits import LearnerExit
    from metisfl.host.extras import LOCAL
    from metisfl.sites.outcome import OUTCOME_FILE, JoinOutcome, read_outcome, write_outcome
    from metisfl.spec import SpecError
    from metisfl.variables import LearnerVariable
    from metisfl_cli.extras import require
    from metisfl_driver.display.choice import display_for
    from metisfl_driver.local.folder.run_folder import RunFolderError
    from metisfl_driver.local.results.outcome import SCRIPT_UNFINISHED
    from metisfl_driver.local.site_group import SiteGroup, TermsError, run_site_group

    require("local", *LOCAL)
    group = SiteGroup(site.entrypoint, learners, others, listen, site.import_path)
    file = site.state_dir / OUTCOME_FILE
    try:
        outcome = run_site_group(group, variables, display_for(Console(stderr=True)))
    except TermsError as error:
        write_outcome(file, JoinOutcome.of_error(error.code), "the aggregator could not join; see the log")
        return error.code
    except (SpecError, RunFolderError, OSError) as error:
        with suppress(OSError):
            write_outcome(file, JoinOutcome.ERROR, str(error))
        raise click.ClickException(str(error)) from error
    # The aggregator has written how the federation ended, unless it was stopped together with its group.
    if outcome.refused_by is not None:
        write_outcome(file, JoinOutcome.REFUSED, outcome.message)
    elif outcome.reason == SCRIPT_UNFINISHED:
        write_outcome(file, JoinOutcome.ERROR, outcome.message)
    elif (written := read_outcome(file)) is None or written[0] is JoinOutcome.STOPPED:
        write_outcome(file, JoinOutcome.STOPPED if outcome.interrupted else JoinOutcome.ERROR, outcome.message)
    click.echo(outcome.message, err=True)
    for line in closing_lines(outcome.warnings, outcome.shown_warnings):
        click.echo(line, err=True)
    if outcome.refused_by is not None:
        return LearnerExit.POLICY
    if variables.get(LearnerVariable.PARK_AFTER_STOP) == "true":
        # As the first process of a container, this one would ignore a signal that has no handler.
        signal.signal(signal.SIGTERM, lambda *_: None)
        signal.pause()
    return outcome.exit_code


def _folder(bundle: Bundle, ordinal: int | None) -> str:
    name = f"{bundle.spec.federation}-{bundle.spec.group}"
    return name if ordinal is None else f"{name}-{ordinal}"


def _warn_of_others(file: Path, bundle: Bundle) -> None:
    status = file.stat()
    # A file that belongs to another user, as in a pod, was provided with these permissions.
    if bundle.spec.tls is not None and status.st_uid == os.getuid() and status.st_mode & 0o077:
        click.echo(f"{file}: others can read this file, and it holds a key: chmod 600 {file}", err=True)
