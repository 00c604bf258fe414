"""`metisfl coordinator`."""

import sys
from contextlib import chdir, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl_cli.commands.key import key_option
from metisfl_cli.commands.offer import folder_option, print_escaped
from metisfl_cli.options import overrides_option

if TYPE_CHECKING:
    import httpx

    from metisfl_coordinator.folder import CoordinatorFolder, Request, StudyFolder
    from metisfl_driver.local.definition import Definition

_NOT_SERVED = "warning: no study runs, and sites cannot reach the inbox, until you start `metisfl coordinator serve`"
_RESPONSE_SECONDS = 5


@click.group(short_help="Run many studies behind one port.")
def coordinator() -> None:
    """Run a service that keeps all studies running, and serves them and their inbox on one TCP port.

    A study's folder is studies/NAME. Commands such as status, watch, ui and results take it, as for any run.

    \b
    Examples:
      metisfl coordinator init --endpoint fl.example.org:443
      metisfl coordinator serve
      metisfl coordinator start relapse.yaml
      metisfl coordinator list
      metisfl results studies/relapse
    """


def _require_linux() -> None:
    if sys.platform != "linux":
        raise click.ClickException("`metisfl coordinator` needs Linux; use `metisfl run` and `metisfl offer`")


def _open_folder(root: Path) -> CoordinatorFolder:
    from metisfl.host.extras import LOCAL
    from metisfl_cli.extras import require

    _require_linux()
    require("local", *LOCAL)
    from metisfl_coordinator.folder import CoordinatorFolder

    return CoordinatorFolder(root)


_in_folder = folder_option("coordinator", _open_folder)


@coordinator.command(short_help="Create the coordinator's key and settings.")
@click.option("--endpoint", metavar="HOST:PORT", required=True, help="The address that sites connect to.")
@click.option("--listen", metavar="HOST:PORT", help="Where to listen.  [default: the same port on all addresses]")
@click.option(
    "--sign",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Copy this signing key, which sites already trust.  [default: a new key]",
)
@_in_folder
def init(folder: CoordinatorFolder, endpoint: str, listen: str | None, sign: Path | None) -> None:
    """Write coordinator.yaml, the signing key, and coordinator.pub, which the sites need."""
    from pydantic import ValidationError

    from metisfl.host.files import write_private, write_text
    from metisfl.spec.problems import problems_of
    from metisfl.spec.reading.documents import yaml_text
    from metisfl_coordinator.settings import Coordinator
    from metisfl_site.offers import OfferError
    from metisfl_site.offers.format import keys
    from metisfl_site.offers.format.inbox_tls import trust_anchor

    if folder.settings_file.exists():
        raise OfferError(f"{folder.settings_file} exists; edit it, or choose another folder with --dir")
    spec = {"endpoint": endpoint, "listen": listen} if listen else {"endpoint": endpoint}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Coordinator", "spec": spec}
    try:
        settings = Coordinator.model_validate(document).spec
    except ValidationError as error:
        raise OfferError("; ".join(problems_of(error, Coordinator, document))) from error
    given_key = keys.read_signing_key(sign) if sign else None

    folder.root.mkdir(mode=0o700, parents=True, exist_ok=True)
    public_key = keys.new_signing_key(folder.signing_key, given_key)
    root_certificate = trust_anchor(public_key, keys.read_signing_key(folder.signing_key))
    write_text(folder.signing_key.with_suffix(".crt"), root_certificate)
    for subfolder in (folder.sites, folder.inbox, folder.projects, folder.studies):
        subfolder.mkdir(mode=0o700, exist_ok=True)
    write_private(folder.settings_file, yaml_text(document).encode())

    click.echo(f"{folder.settings_file}: the settings, such as the command that notifies you")
    click.echo(f"{folder.signing_key}: the signing key; keep it secret")
    click.echo(f"{folder.signing_key}.pub: give it to each site; its fingerprint is {keys.fingerprint(public_key)}")
    click.echo(f"sites use --inbox {settings.inbox_url}; put their .pub files and descriptions into {folder.sites}")


@coordinator.command(short_help="Print a systemd unit for the service.")
@_in_folder
def unit(folder: CoordinatorFolder) -> None:
    """Print a systemd unit that runs `metisfl coordinator serve` from this installation, as the folder's owner.

    Save it as /etc/systemd/system/metisfl-coordinator.service.
    """
    from importlib.resources import files

    folder.settings()
    template = files("metisfl_coordinator").joinpath("metisfl-coordinator.service").read_text(encoding="utf-8")
    values = {"user": folder.settings_file.owner(), "folder": str(folder.root.resolve()), "python": sys.executable}
    # For systemd, a percent sign begins a placeholder.
    click.echo(template.format_map({name: value.replace("%", "%%") for name, value in values.items()}), nl=False)


@coordinator.command(short_help="Run the studies, and serve them and the inbox.")
@_in_folder
def serve(folder: CoordinatorFolder) -> None:
    """Keep the studies running, and serve them and the inbox on one port, until SIGTERM or Ctrl-C.

    After a restart, the studies continue.
    """
    from metisfl_coordinator.service import Service
    from metisfl_site.offers.daemon.process import serve_until_signal

    serve_until_signal("coordinator", folder, lambda stop: Service(folder).run(stop))


@coordinator.command(short_help="Check a study, run it and offer it.")
@click.argument("file", type=click.Path(path_type=Path))
@overrides_option
@click.option("--include", metavar="PATH", multiple=True, help="Also offer this text file, folder or pattern.")
@click.option(
    "--days", type=click.IntRange(1, 365), default=30, show_default=True, help="Time for sites to approve the study."
)
@key_option("The sites' model key, if the study encrypts its models.")
@click.option("--force", is_flag=True, help="Start the study even if it conflicts with a site's description.")
@_in_folder
def start(
    folder: CoordinatorFolder,
    file: Path,
    overrides: tuple[str, ...],
    include: tuple[str, ...],
    days: int,
    key_file: Path | None,
    force: bool,
) -> None:
    """Check the Federation in FILE against the sites, copy its project, and let the service run and offer it.

    FILE can also be a folder with federation.yaml. If a study of this name exists, it continues with the changed
    project, which the sites may have to approve again. If it runs and nothing has changed, its offer is renewed.
    Your own rule is imported, if that is possible, to tell the sites which values it gives.
    """
    from metisfl.spec import SpecError
    from metisfl.spec.loading import federation_file
    from metisfl_cli.study_requests import Submission
    from metisfl_driver.local.definition import Definition, DefinitionError
    from metisfl_driver.submission import SubmissionError
    from metisfl_site.offers import OfferError

    folder.settings()
    key_file = key_file and key_file.absolute()
    try:
        file = federation_file(file).absolute()
        file.stat()
        # The service runs a study in the folder of its file, so relative paths must be read from there.
        with chdir(file.parent):
            definition = Definition.read(file, overrides)
            study = folder.study(definition.federation.metadata.name)
            definition = definition.with_masks(study.run)
            submission = Submission.of(definition, folder, overrides, include, key_file)
            _check_against_sites(definition, folder, include, force=force)
            request = submission.request(study, days)
    except (DefinitionError, SpecError) as error:
        raise click.UsageError(str(error)) from error
    except SubmissionError as error:
        raise OfferError(str(error)) from error
    if submission.left_out:
        print_escaped([f"not offered, unless in learner.files or --include: {', '.join(submission.left_out)}"])
    print_escaped((f"warning: {warning}" for warning in submission.warnings), err=True)
    _print_answer(folder, study, request)


def _check_against_sites(
    definition: Definition, folder: CoordinatorFolder, include: tuple[str, ...], *, force: bool
) -> None:
    """Print what `metisfl check --sites` does. Raises OfferError if a site cannot get the study, or would refuse it."""
    from metisfl.host.extras import TABLES
    from metisfl.text import listed
    from metisfl_cli.extras import require
    from metisfl_cli.trial import sites as trial_sites
    from metisfl_site.offers import OfferError
    from metisfl_site.offers.description import check_releases
    from metisfl_site.offers.settings import read_cards

    if definition.federation.spec.table is not None:
        require("tables", *TABLES)
    verdicts = trial_sites.verdicts(definition, folder.sites, include)
    if unknown := sorted(verdicts.keys() - read_cards(folder.sites).keys()):
        raise OfferError(f"{folder.sites} has no .pub file of {listed(unknown)}; add it, or remove that learner group")
    check_releases(folder.sites, verdicts, definition.federation.spec.learner.environment)
    print_escaped(trial_sites.lines(verdicts, folder.sites))
    refusing = [site for site, verdict in verdicts.items() if verdict and verdict.refusals]
    if refusing and not force:
        raise OfferError(
            f"nothing was started, because {listed(refusing)} would refuse the study; if a description is outdated, "
            "ask for a new one, or add --force"
        )
    if any(verdict and verdict.defeats_criterion for verdict in verdicts.values()) and not force:
        raise OfferError(
            "nothing was started, because a criterion of the study cannot work; make the changes above, remove the "
            "criterion, or add --force"
        )


@coordinator.command(short_help="Stop a study, and withdraw its offer.")
@click.argument("name", metavar="STUDY")
@_in_folder
def stop(folder: CoordinatorFolder, name: str) -> None:
    """Stop STUDY, and withdraw its offer. Its folder remains.

    To continue the study, start it again. The sites must then approve it again.
    """
    from metisfl_cli.study_requests import locked
    from metisfl_site.offers import OfferError

    folder.settings()
    study = folder.study(name)
    if name not in folder.names() or study.request() is None:
        raise OfferError(f"there is no study {name}; see `metisfl coordinator list`")
    with locked(study):
        earlier = study.request()
        assert earlier is not None
        request = earlier.model_copy(update={"at": datetime.now(UTC), "stopped": True})
        study.write(request)
    _print_answer(folder, study, request)


def _print_answer(folder: CoordinatorFolder, study: StudyFolder, request: Request) -> None:
    """Wait for the service, and print what it has done about a request. Raises OfferError if it has failed."""
    from metisfl_cli.study_requests import await_answer
    from metisfl_coordinator.folder import State
    from metisfl_driver.local.results.outcome import shown_path
    from metisfl_site.offers import OfferError

    progress = await_answer(folder, study, request)
    if progress is None:
        click.echo(f"{study.name}: it will be {'withdrawn' if request.stopped else 'started and offered'}")
        click.echo(_NOT_SERVED, err=True)
        return
    if progress.problem:
        raise OfferError(f"{study.name}: {progress.problem}; the service tries again")
    if progress.state is State.FAILED and not request.stopped:
        raise OfferError(f"{study.name} has failed: {progress.ending}")
    if progress.is_announced:
        with suppress(FileNotFoundError):
            print_escaped(study.log("offer").read_text(encoding="utf-8").splitlines())
    click.echo(f"{study.name}: {progress.state}; its folder is {shown_path(study.run.root)}")


@coordinator.command(name="list", short_help="List the studies, and whom they wait for.")
@_in_folder
def list_studies(folder: CoordinatorFolder) -> None:
    """List each study with its state, and the sites that it waits for, or that are absent, have declined or left."""
    from metisfl.api.transport import http_client
    from metisfl_driver.display.columns import in_columns
    from metisfl_site.offers import OfferError
    from metisfl_site.offers.daemon.problems import Problems

    if not folder.settings_file.exists():  # Invalid settings must not hide the studies.
        folder.settings()
    is_served = folder.is_served()
    rows = []
    with http_client(_RESPONSE_SECONDS) as connections:
        for study in map(folder.study, folder.names()):
            try:
                if (request := study.request()) is not None:
                    rows.append((study.name, *_status(study, request, connections, is_served=is_served)))
            except (OfferError, OSError) as error:
                rows.append((study.name, "unknown", str(error)))
    print_escaped(in_columns([("STUDY", "STATE", ""), *rows]) if rows else ["no study has been started"])
    if is_served:
        problems = Problems(folder.root, "coordinator").lines()
        print_escaped((f"warning: the service has a problem with {line}" for line in problems), err=True)
    else:
        click.echo(_NOT_SERVED, err=True)


def _status(study: StudyFolder, request: Request, connections: httpx.Client, *, is_served: bool) -> tuple[str, str]:
    """Return the state of a study, and a remark on it. Raises OfferError and OSError."""
    from metisfl.api.documents import LearnerState
    from metisfl.text import listed
    from metisfl_coordinator.attendance import attendance, document_of, members_of
    from metisfl_coordinator.folder import Progress, State

    progress = study.progress()
    if progress.revision != request.revision:
        progress = Progress()
    if progress.state.is_active and not is_served:
        return State.STOPPED if request.stopped else "pending", ""

    document = document_of(study.run, connections) if progress.state is State.RUNNING else None
    found = attendance(request, document, members_of(study.run) or {}, study.attendance(), datetime.now(UTC))
    remarks = [progress.ending, progress.problem]
    if found.awaited:
        remarks.append(f"for {listed(found.awaited)} since {min(found.awaited.values()):%Y-%m-%d %H:%M} UTC")
    elif document is not None and document.max_rounds:
        remarks.append(f"round {document.current_round} of {document.max_rounds}")
    for site, since in found.absent.items():
        if site not in found.awaited:
            how = "has not joined" if site in found.not_joined else "has been absent"
            remarks.append(f"{site} {how} since {since:%Y-%m-%d %H:%M} UTC")
    remarks += [f"{site} has declined" for site in found.declined]
    remarks += [f"{site} has left ({since:%Y-%m-%d})" for site, since in found.left.items()]
    for learner in (*document.learners, *document.evaluators) if document else ():
        if learner.state in (LearnerState.FAILED, LearnerState.REFUSED):
            remarks.append(f"{learner.id} is in the state {learner.state}, see `metisfl describe`")
    if found.not_joined and progress.offered is not None:
        remarks.append(f"offered until {progress.offered.expires:%Y-%m-%d}")
    return "waiting" if found.awaited else progress.state, "; ".join(filter(None, remarks))
