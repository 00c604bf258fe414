"""`metisfl join`."""

import os
import signal
import sys
from contextlib import suppress
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from metisfl import faults
from metisfl.host.proxies import ignored_by_grpc
from metisfl_cli.commands.key import key_option
from metisfl_cli.parameters import parameters_option
from metisfl_site.confinement.gaps import ConfinementError, Gap

if TYPE_CHECKING:
    from collections.abc import Mapping

    from metisfl.sites.policy import PolicySpec
    from metisfl_driver.bundle import Bundle
    from metisfl_driver.local.results.outcome import Outcome
    from metisfl_site.confinement.supervisor import Confinement, Inside
    from metisfl_site.environment import SiteEnvironment

SITES = Path("metisfl-sites")
"""The folder with the default state directories."""


@dataclass(frozen=True)
class _Options:
    """The arguments and options of the command. Their help texts below say what each means."""

    file: Path
    command: tuple[str, ...]
    entrypoint: str | None
    parameters: dict[str, str]
    output: Path | None
    decline: bool
    state_dir: Path | None
    ordinal: int | None
    patience: float
    aggregate: int | None
    divide_rows: bool
    others: int | None
    listen: str | None
    policy: Path | None
    allow_plain_updates: bool
    allow_metric_details: bool
    allow_model_statistics: bool
    allow_similar_rows: bool
    fixed_seeds: bool
    share_errors: bool
    accept: tuple[str, ...]
    no_report: bool
    no_sums: bool
    identity: Path | None
    peers: Path | None
    confine: bool
    readable: tuple[Path, ...]
    accepted_gaps: tuple[str, ...]
    passed_on: tuple[str, ...]
    copy_columns: Path | None
    confinement: Path | None
    key_file: Path | None


def _print_installation_and_exit(context: click.Context, _: click.Parameter, modules: str | None) -> None:
    """Describe this installation and end the command, if --installation is given. This is a Click callback."""
    if modules is not None:
        from metisfl_cli.extras import require

        require("learner", "threadpoolctl")
        from metisfl_site.installation import Installation

        # An installation whose packages do not fit together fails here, as it would for a study.
        for module in ("metisfl_site.confinement.supervisor", "metisfl_site.environment", "metisfl_learner.__main__"):
            import_module(module)
        click.echo(Installation.here(modules.split()).model_dump_json())
        context.exit()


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
    help="When the federation is complete, store its result as DIR/model.safetensors. If it keeps a best version, "
    "DIR also gets best.safetensors and final.safetensors.",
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
    "--allow-plain-updates",
    is_flag=True,
    help="Also take part if the coordinator can read your updates, or your sums for analyses. They can reveal single "
    "examples. By default, they need masks, encryption or your learner's differential privacy.",
)
@click.option(
    "--allow-model-statistics",
    is_flag=True,
    help="Also supply the initial model if it has statistics of your examples that all sites can then read, such as "
    "the first centres of k-means, or the means of a scaler in a study without masks.",
)
@click.option(
    "--allow-similar-rows",
    is_flag=True,
    help="Answer exact analyses and statistics although your file differs by only a few persons from one that you have "
    "answered for. The two results can show their values. rowSets: Distinct needs an exception instead.",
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
    "--accept",
    type=click.Choice(sorted(faults.NAMES)),
    metavar="FAULT",
    multiple=True,
    help="Go on despite the fault with which this site has stopped, such as UnitsDiffer. The result then has a caveat. "
    "Can be repeated.",
)
@click.option(
    "--no-report",
    is_flag=True,
    help="Hide your site's metrics. The controller receives them and uses them for the federation's means, but "
    "neither stores nor shows them for your site.",
)
@click.option(
    "--allow-metric-details",
    is_flag=True,
    help="Send histograms of your scores, and the counts behind precision and recall, without masks. They can show "
    "single examples. By default, they leave only in a masked total for the study's result.",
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
@click.option(
    "--installation",
    hidden=True,
    is_eager=True,
    expose_value=False,
    callback=_print_installation_and_exit,
    help="Only tell a site's service what is installed, and which of these modules exist.",
)
@key_option("The model key, for federations whose models are encrypted. The learner then sends no update without it.")
def join(**arguments: Any) -> None:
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
      8  your site does not allow what the federation asks for

    \b
    Examples:
      metisfl join bundle.yaml -p data=/data/train.parquet
      metisfl join bundle.yaml -p data=/data/train.parquet --allow-plain-updates
      metisfl join bundle.yaml --entrypoint my_learner:MyLearner -p data=/data/train.parquet
      metisfl join bundle.yaml --policy site.yaml --output results
      metisfl join bundle.yaml -- torchrun --standalone --nproc-per-node 4 train.py
      metisfl join bundle.yaml --confine -p data=/data/train.parquet
      metisfl join bundle.yaml --key model.key
      metisfl join bundle.yaml --aggregate 4
      metisfl join bundle.yaml --aggregate 1 --others 19 --listen 10.0.0.5:50051
    """
    from metisfl.sites.outcome import CODE_FILE
    from metisfl.variables import LearnerVariable
    from metisfl_site.environment import SiteEnvironment

    options = _Options(**arguments)
    _check_options(options)
    bundle = _read_bundle(options.file)
    entrypoint = _choose_entrypoint(options, bundle)
    policy = None if options.policy is None else _read_policy(options.policy)
    _warn_if_others_can_read(options.file, bundle)
    if warning := ignored_by_grpc(bundle.spec.endpoint, os.environ):
        click.echo(warning, err=True)
    if bundle.spec.environment and not options.decline:
        click.echo(f"the study names the environment {bundle.spec.environment}; it runs in {sys.prefix}", err=True)

    state_dir = _state_dir(options, bundle)
    record_variables = _prepare_record(policy, state_dir)
    if options.confine or options.confinement:
        confinement = _with_base_model(_confinement(options, policy), options, bundle, policy)
        parameters = confinement.parameters
        inside = _start_confined(confinement, options, bundle, state_dir, policy)
    else:
        parameters = _with_allowed_columns(options.parameters, policy, options.copy_columns)
        inside = None

    site = SiteEnvironment(
        entrypoint=entrypoint,
        parameters=parameters,
        state_dir=state_dir,
        ordinal=options.ordinal,
        patience=options.patience,
        import_path=Path.cwd(),
    )
    variables = _site_variables(bundle, site) | record_variables | _option_variables(options)
    if LearnerVariable.BEHIND_AGGREGATOR in variables:
        click.echo(
            f"{options.file} says that {bundle.spec.endpoint} is your site's own aggregator, so this learner leaves "
            "consent and floors to it",
            err=True,
        )
    if options.aggregate is not None and not options.decline:
        exit_status = _run_aggregator(
            site, learners=options.aggregate, others=options.others or 0, listen=options.listen, variables=variables
        )
        if exit_status == 0 and options.output is not None and (options.output / CODE_FILE).exists():
            _keep_code(options, bundle, options.output)
        sys.exit(exit_status)
    if inside is not None:
        variables = inside.variables(variables)
    # The learner replaces this process, so signals, output and exit status are its own.
    os.execve(sys.executable, [sys.executable, "-P", "-m", "metisfl_learner"], variables)


def _check_options(options: _Options) -> None:
    """Refuse options that do not fit together, and an installation that cannot run a learner."""
    from metisfl_cli.extras import require

    if (options.identity is None) != (options.peers is None):
        raise click.UsageError("--identity and --peers must be given together")
    if options.key_file is not None and options.aggregate is not None:
        raise click.UsageError("--key cannot be combined with --aggregate: an aggregator cannot read encrypted models")
    require("learner", "threadpoolctl")
    _check_aggregator_options(options)
    _check_confinement_options(options)


def _check_aggregator_options(options: _Options) -> None:
    if options.aggregate is None and (options.others or options.listen):
        raise click.UsageError("--others and --listen require --aggregate")
    if (options.others is None) != (options.listen is None):
        raise click.UsageError("--others and --listen require each other")
    if options.aggregate == 0 and not options.others:
        raise click.UsageError("an aggregator needs learners: set --aggregate to 1 or more, or use --others")
    if options.divide_rows and options.aggregate is None:
        raise click.UsageError("--divide-rows requires --aggregate")


def _check_confinement_options(options: _Options) -> None:
    if (options.readable or options.accepted_gaps) and not options.confine:
        raise click.UsageError("--readable and --accept-gap require --confine")
    if options.passed_on and not options.confine:
        raise click.UsageError("--variable requires --confine")
    if options.confine and options.aggregate is not None:
        raise click.UsageError("--confine cannot be combined with --aggregate: an aggregator listens for its learners")


def _read_bundle(file: Path) -> Bundle:
    from metisfl_driver.bundle import BundleError, read_bundle

    try:
        return read_bundle(file)
    except BundleError as error:
        raise click.UsageError("\n".join(f"{file}: {problem}" for problem in error.problems)) from error
    except OSError as error:
        raise click.UsageError(f"{file}: cannot be read: {error.strerror or error}") from error


def _choose_entrypoint(options: _Options, bundle: Bundle) -> str:
    """Return the learner's class: the one that runs a script, the site's own, or else the federation's."""
    from metisfl.user_code import script_command

    if options.command:
        if options.entrypoint is not None:
            raise click.UsageError("give either --entrypoint or a command")
        return script_command.ENTRYPOINT
    entrypoint = options.entrypoint or bundle.spec.entrypoint
    if entrypoint == script_command.ENTRYPOINT and not options.decline:
        raise click.UsageError(
            "this federation trains with a script; say how yours starts, as in: "
            f"metisfl join {options.file} -- python train.py"
        )
    return entrypoint


def _state_dir(options: _Options, bundle: Bundle) -> Path:
    """Return the absolute path of the learner's state directory."""
    if options.state_dir is not None:
        return options.state_dir.absolute()
    name = f"{bundle.spec.federation}-{bundle.spec.group}"
    if options.ordinal is not None:
        name += f"-{options.ordinal}"
    return (SITES / name).absolute()


def _site_variables(bundle: Bundle, site: SiteEnvironment) -> dict[str, str]:
    """Return the environment with which a learner connects to the bundle's federation."""
    from metisfl_site.environment import SiteError, environment

    try:
        return environment(bundle, site, os.environ)
    except SiteError as error:
        raise click.ClickException(str(error)) from error


def _option_variables(options: _Options) -> dict[str, str]:
    """Return the environment variables that pass the site's options on to its learner."""
    from metisfl.user_code.script_command import Command
    from metisfl.variables import LearnerVariable

    variables: dict[str, str] = {}
    if options.command:
        variables |= Command(options.command, Path.cwd()).variables()
    if options.divide_rows:
        variables[LearnerVariable.DIVIDE_ROWS] = "true"
    if options.allow_plain_updates:
        variables[LearnerVariable.ALLOW_PLAIN_UPDATES] = "true"
    if options.allow_metric_details:
        variables[LearnerVariable.ALLOW_METRIC_DETAILS] = "true"
    if options.allow_model_statistics:
        variables[LearnerVariable.ALLOW_MODEL_STATISTICS] = "true"
    if options.allow_similar_rows:
        variables[LearnerVariable.ALLOW_SIMILAR_ROWS] = "true"
    if options.fixed_seeds:
        variables[LearnerVariable.FIXED_SEEDS] = "true"
    if options.share_errors:
        variables[LearnerVariable.SHARE_ERRORS] = "true"
    if options.accept:
        variables[LearnerVariable.ACCEPT] = ",".join(options.accept)
    if options.no_report:
        variables[LearnerVariable.SHARE_METRICS] = "false"
    if options.no_sums:
        variables[LearnerVariable.SHARE_SUMS] = "false"
    if options.decline:
        variables[LearnerVariable.DECLINE] = "true"

    paths = {
        LearnerVariable.POLICY: options.policy,
        LearnerVariable.IDENTITY: options.identity,
        LearnerVariable.PEERS: options.peers,
        LearnerVariable.MODEL_KEY_FILE: options.key_file,
        LearnerVariable.OUTPUT_DIR: options.output,
    }
    for name, path in paths.items():
        if path is not None:
            variables[name] = str(path.absolute())
    return variables


def _with_allowed_columns(parameters: dict[str, str], policy: PolicySpec | None, folder: Path | None) -> dict[str, str]:
    """Copy the columns that the policy allows into `folder`, and return the parameters for reading that copy.

    Without a folder or a policy, the parameters are returned unchanged.
    """
    if folder is None or policy is None:
        return parameters
    from metisfl_site.offers import OfferError, allowed_columns

    try:
        return allowed_columns.copy(parameters, allowed_columns.of_policy(policy) or [], folder)
    except OfferError as error:
        raise click.UsageError(str(error)) from error


def _check_current_folder(readable: tuple[Path, ...]) -> None:
    """Refuse a current folder that holds the home folder or a site's key, unless `readable` names it.

    A confined learner reads the whole current folder. Services start in the root folder, and logins in the home folder.
    """
    from metisfl.sites import SITE_KEY

    here = Path.cwd()
    home = Path(os.environ.get("HOME") or os.sep).resolve()
    holds_more_than_code = home.is_relative_to(here) or (here / SITE_KEY).exists()
    if holds_more_than_code and here not in map(Path.resolve, readable):
        raise click.UsageError(
            f"a confined learner reads the whole current folder, and {here} holds your home folder or a site's key; "
            "start in a folder that holds only the code, or add --readable ."
        )


def _confinement(options: _Options, policy: PolicySpec | None) -> Confinement:
    """Return what a confined learner may use: what a site's service has set, if any, and what the options name.

    With --copy-columns, this also copies the allowed columns, and the returned parameters name that copy.
    """
    from metisfl.variables import LearnerVariable
    from metisfl_site.confinement.supervisor import Confinement

    hidden = [options.file.absolute()]
    if options.confinement is None:
        _check_current_folder(options.readable)
        from_service = Confinement()
        hidden.append(SITES.absolute())
    else:
        from_service = Confinement.model_validate_json(options.confinement.read_bytes())

    writable = list(from_service.writable)
    termination_log = os.environ.get(LearnerVariable.TERMINATION_LOG)
    if termination_log and Path(termination_log).is_file():
        writable.append(Path(termination_log))

    return Confinement(
        code=from_service.code,
        readable=[*from_service.readable, *_readable_paths(options)],
        writable=writable,
        hidden=[*from_service.hidden, *hidden],
        accepted_gaps=[*from_service.accepted_gaps, *map(Gap, options.accepted_gaps)],
        variables=[*from_service.variables, *options.passed_on],
        parameters=_with_allowed_columns(
            {**from_service.parameters, **options.parameters}, policy, options.copy_columns
        ),
    )


def _with_base_model(
    confinement: Confinement, options: _Options, bundle: Bundle, policy: PolicySpec | None
) -> Confinement:
    from metisfl_site.confinement.base_model import with_base_model

    try:
        return confinement if options.decline else with_base_model(confinement, bundle.spec.base_model, policy)
    except ConfinementError as error:
        raise click.ClickException(str(error)) from error


def _readable_paths(options: _Options) -> list[Path]:
    """Return the current folder, and the absolute paths that options and inherited variables name for the learner."""
    from metisfl.variables import LearnerVariable

    paths = [
        *options.readable,
        options.policy,
        options.identity,
        options.peers,
        options.key_file,
        options.parameters.get("data"),
        os.environ.get(LearnerVariable.IDENTITY),
        os.environ.get(LearnerVariable.PEERS),
        os.environ.get(LearnerVariable.MODEL_KEY_FILE),
    ]
    return [Path.cwd(), *(Path(path).absolute() for path in paths if path)]


def _start_confined(
    confinement: Confinement, options: _Options, bundle: Bundle, state_dir: Path, policy: PolicySpec | None
) -> Inside:
    """Start the confined process. This function returns only in that process."""
    from metisfl.sites.outcome import CODE_FILE, MODEL_FILE
    from metisfl.sites.record import Record, records_folder
    from metisfl.variables import LearnerVariable
    from metisfl_site.confinement.supervisor import confine

    if policy is None and os.environ.get(LearnerVariable.POLICY):
        raise click.UsageError(f"with --confine, give the policy with --policy instead of {LearnerVariable.POLICY}")
    record = None
    records_dir = records_folder(os.environ, state_dir)
    if records_dir is not None:
        confinement = confinement.model_copy(update={"hidden": [*confinement.hidden, records_dir]})
        record = Record(records_dir, policy.dataset if policy else None)

    output = None if options.output is None else options.output.absolute()

    def on_model(published: Path) -> None:
        assert output is not None
        confinement.keep_for_model(output)
        if confinement.code is None:
            _keep_code(options, bundle, published)
        elif os.path.lexists(published / MODEL_FILE):  # A site's service then writes the approved code.
            (output / CODE_FILE).unlink(missing_ok=True)

    try:
        return confine(
            confinement,
            bundle.spec.endpoint,
            state_dir,
            record,
            output,
            is_script=bool(options.command),
            on_model=on_model,
        )
    except (ConfinementError, OSError) as error:
        raise click.UsageError(str(error)) from error


def _keep_code(options: _Options, bundle: Bundle, stored_by_learner: Path) -> None:
    """Keep the code beside the model, because a confined learner or an aggregator may have stored other code.

    Raises OSError.
    """
    from metisfl.project.model_code import keep_code, kept_settings

    assert options.output is not None
    parameters, sha256 = kept_settings(stored_by_learner)
    folders = [Path.cwd(), *map(Path, sys.path)]
    entrypoint = _choose_entrypoint(options, bundle)
    keep_code(options.output, entrypoint, parameters | options.parameters, folders, options.command, sha256)


def _read_policy(file: Path) -> PolicySpec:
    from metisfl.sites.policy import read_policy
    from metisfl.spec import SpecError

    try:
        return read_policy(file)
    except SpecError as error:
        raise click.UsageError("\n".join(f"{file}: {problem}" for problem in error.problems)) from error


def _prepare_record(policy: PolicySpec | None, state_dir: Path) -> dict[str, str]:
    """Prepare the record of the data set's limits, and return the environment variables that locate it.

    The other default state directories are added to the record, because earlier releases have stored limits there.
    """
    from metisfl.sites.budget_file import RecordError
    from metisfl.sites.record import Record, limits_of, records_folder
    from metisfl.variables import LearnerVariable

    if (folder := records_folder(os.environ, state_dir)) is None:
        return {}
    if policy is not None and limits_of(policy):
        other_state_dirs = (path for path in sorted(SITES.glob("*/")) if path.resolve() != state_dir.resolve())
        try:
            Record(folder, policy.dataset).adopt(other_state_dirs)
        except RecordError as error:
            raise click.UsageError(str(error)) from error
    return {LearnerVariable.BUDGET_DIR: str(folder)}


def _run_aggregator(
    site: SiteEnvironment, learners: int, others: int, listen: str | None, variables: Mapping[str, str]
) -> int:
    """Run an aggregator with its learners until the federation ends, and return the exit status."""
    from rich.console import Console

    from metisfl.display.warnings import closing_lines
    from metisfl.exits import LearnerExit
    from metisfl.host.extras import LOCAL
    from metisfl.sites.outcome import OUTCOME_FILE, JoinOutcome, write_outcome
    from metisfl.spec import SpecError
    from metisfl.variables import LearnerVariable
    from metisfl_cli.extras import require
    from metisfl_driver.display.choice import display_for
    from metisfl_driver.local.folder.run_folder import RunFolderError
    from metisfl_driver.local.site_group import SiteGroup, TermsError, run_site_group

    require("local", *LOCAL)
    group = SiteGroup(site.entrypoint, learners, others, listen, site.import_path)
    outcome_file = site.state_dir / OUTCOME_FILE
    try:
        outcome = run_site_group(group, variables, display_for(Console(stderr=True)))
    except TermsError as error:
        write_outcome(outcome_file, JoinOutcome.of_error(error.code), "the aggregator could not join; see the log")
        return error.code
    except (SpecError, RunFolderError, OSError) as error:
        with suppress(OSError):
            write_outcome(outcome_file, JoinOutcome.ERROR, str(error))
        raise click.ClickException(str(error)) from error

    _record_outcome(outcome_file, outcome)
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


def _record_outcome(file: Path, outcome: Outcome) -> None:
    """Write how the group has ended, unless the aggregator has already written the right outcome."""
    from metisfl.sites.outcome import JoinOutcome, read_outcome, write_outcome
    from metisfl_driver.local.results.outcome import SCRIPT_UNFINISHED

    if outcome.refused_by is not None:
        write_outcome(file, JoinOutcome.REFUSED, outcome.message)
    elif outcome.reason == SCRIPT_UNFINISHED:
        write_outcome(file, JoinOutcome.ERROR, outcome.message)
    elif (written := read_outcome(file)) is None or written[0] is JoinOutcome.STOPPED:
        # The aggregator was stopped together with its group, so it does not know why.
        write_outcome(file, JoinOutcome.STOPPED if outcome.interrupted else JoinOutcome.ERROR, outcome.message)


def _warn_if_others_can_read(file: Path, bundle: Bundle) -> None:
    """Warn if the user's bundle file holds a private key, and other users have access to it."""
    status = file.stat()
    if bundle.spec.tls is None:
        return
    # A file that belongs to another user, as in a pod, was provided with these permissions.
    is_own_file = status.st_uid == os.getuid()
    permissions_of_others = status.st_mode & 0o077
    if is_own_file and permissions_of_others:
        click.echo(f"{file}: others can read this file, and it holds a key: chmod 600 {file}", err=True)
