"""`metisfl site`."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from metisfl.cli.offer import one_line_errors

if TYPE_CHECKING:
    from metisfl.offers.folder import SiteFolder
    from metisfl.offers.settings import Site
    from metisfl.offers.studies import Study

_RIGHTS = (
    "Approved code has the rights of the learner's process. It can read what that can read, open connections, and",
    "bypass the policy and the ledger. The list above holds only for code that does none of this.",
)


@click.group(short_help="Take part in many studies as a site.")
def site() -> None:
    """Keep a site's data sets, and decide which of the offered studies run on them.

    \b
    Examples:
      metisfl site init --name hospital-a --inbox https://example.org/inbox --coordinator consortium.pub
      metisfl site serve
      metisfl site show study-2
      metisfl site approve study-2 4f1c09aa
    """


def _in_folder(command: Callable[..., None]) -> Callable[..., None]:
    """Adds --dir, and passes the site's folder as the first argument."""

    @click.option(
        "--dir",
        "root",
        metavar="DIR",
        type=click.Path(path_type=Path, file_okay=False),
        default=".",
        help="The site's folder.  [default: the current folder]",
    )
    @wraps(command)
    def with_folder(root: Path, **options: Any) -> None:
        from metisfl.cli.extras import require
        from metisfl.host.windows import NEEDS_UNIX, on_windows

        if on_windows():
            raise click.ClickException(f"`metisfl site` {NEEDS_UNIX}")
        require("learner", "threadpoolctl", "packaging")
        from metisfl.offers.folder import SiteFolder

        with one_line_errors():
            command(SiteFolder(root.absolute()), **options)

    return with_folder


@site.command(short_help="Create a site's key and settings.")
@click.option("--name", required=True, help="Name of the site, and of its learner group in each study.")
@click.option("--inbox", metavar="URL_OR_DIR", required=True, help="Where the coordinator puts offers.")
@click.option(
    "--coordinator",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    required=True,
    help="The coordinator's public key.",
)
@click.option("--dataset", "datasets", metavar="NAME=PATH", multiple=True, help="A data set, and its file or folder.")
@click.option(
    "--policy",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="A SitePolicy, which is copied for each of these data sets.",
)
@_in_folder
def init(
    folder: SiteFolder, name: str, inbox: str, coordinator: Path, datasets: tuple[str, ...], policy: Path | None
) -> None:
    """Write site.yaml, the site's key, and NAME.pub, which the coordinator needs.

    Edit site.yaml later to add data sets, or to change their policies.
    """
    from pydantic import ValidationError

    from metisfl.host.files import TextError, read_text, write_private
    from metisfl.offers import OfferError, keys
    from metisfl.offers.settings import Site
    from metisfl.sites.policy import PolicySpec, read_policy
    from metisfl.spec import SpecError
    from metisfl.spec.problems import problems_of
    from metisfl.spec.reading.documents import yaml_text

    if folder.settings_file.exists():
        raise OfferError(f"{folder.settings_file} exists; edit it, or choose another folder with --dir")
    try:
        rules = read_policy(policy) if policy else PolicySpec()
        line = read_text(coordinator)
    except (SpecError, TextError) as error:
        raise OfferError(f"{policy if isinstance(error, SpecError) else coordinator}: {error}") from error
    limits = rules.model_dump(mode="json", by_alias=True, exclude_unset=True)
    named = {key: {"parameters": {"data": path}, "policy": limits} for key, path in map(_dataset, datasets)}
    location = inbox if "://" in inbox else str(Path(inbox).absolute())
    spec = {"inbox": location, "coordinator": line, "approval": "EachStudy", "maxRunning": 2, "datasets": named}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Site", "metadata": {"name": name}, "spec": spec}
    try:
        settings = Site.model_validate(document)
    except ValidationError as error:
        raise OfferError("; ".join(problems_of(error, Site, document))) from error
    folder.root.mkdir(mode=0o700, parents=True, exist_ok=True)
    file, fingerprint = folder.publish(settings)
    text = yaml_text(settings.model_dump(mode="json", by_alias=True, exclude_unset=True))
    write_private(folder.settings_file, text.encode())
    click.echo(f"{folder.settings_file}: the site's data sets and their policies")
    click.echo(f"{file}: send it to the coordinator; its fingerprint is {fingerprint}")
    trusted = keys.fingerprint(keys.coordinator_key(line))
    click.echo(f"ask the coordinator whether the fingerprint of their key is {trusted}")


def _dataset(option: str) -> tuple[str, str]:
    name, _, path = option.partition("=")
    if not path or not Path(path).expanduser().exists():
        raise click.UsageError(f"--dataset {option}: expected NAME=PATH, with a file or folder that exists")
    return name, str(Path(path).expanduser().absolute())


@site.command(short_help="Fetch offers, and run the approved studies.")
@_in_folder
def serve(folder: SiteFolder) -> None:
    """Poll the inbox, and keep a learner running for each approved study, until SIGTERM or Ctrl-C.

    It only opens outgoing connections. After a restart, the studies continue.
    """
    import logging
    import signal
    import threading

    from metisfl.offers import OfferError
    from metisfl.offers.service import Service

    logging.basicConfig(format="%(asctime)s %(message)s")
    logging.getLogger("metisfl.offers").setLevel(logging.INFO)
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    folder.settings()
    with folder.serving(patience=2) as alone:
        if not alone:
            raise OfferError(f"another `metisfl site serve` uses {folder.root}")
        Service(folder).run(stop)


@site.command(name="list", short_help="List the studies and their states.")
@_in_folder
def list_studies(folder: SiteFolder) -> None:
    """Fetch new offers, and list all studies."""
    from metisfl.display.columns import in_columns
    from metisfl.host.urls import redacted
    from metisfl.offers import OfferError

    inbox = _fetched(folder).spec.inbox
    rows = [("STUDY", "STATE", "DATA SET", "")]
    for name in folder.names():
        try:
            study = folder.study(name)
        except OfferError as error:
            _print([str(error)], err=True)
            continue
        message = study.result.message if study.result else ""
        rows.append((name, study.state(datetime.now(UTC)), study.offer.terms.dataset, message))
    _print(in_columns(rows) if rows[1:] else [f"no study has been offered in {redacted(inbox)}"])
    _warn_unless_served(folder)


@site.command(short_help="Show what a study asks for, and its code.")
@click.argument("study")
@click.option("--code", "whole", is_flag=True, help="Show all of the code, and not only what has changed.")
@_in_folder
def show(folder: SiteFolder, study: str, whole: bool) -> None:
    """Show the code of STUDY, what would leave the site, conflicts with the policy, and missing packages.

    Code is compared with code that you have approved before. Nothing of it is imported.
    """
    settings = _fetched(folder)
    _print(_description(folder, settings, folder.study(study), whole))


def _description(folder: SiteFolder, settings: Site, study: Study, whole: bool) -> Iterator[str]:
    from metisfl.offers import review, summary
    from metisfl.offers.settings import Dataset
    from metisfl.offers.studies import State

    offer, state = study.offer, study.state(datetime.now(UTC))
    dataset = settings.spec.datasets.get(offer.terms.dataset, Dataset())
    earlier = review.closest(offer, folder.approved())
    # The code comes first, so that the summary remains on the screen.
    yield from summary.code(offer, earlier, whole=whole)
    yield ""
    yield f"Study {study.name}: {state}; offered on {offer.issued:%Y-%m-%d}, until {offer.expires:%Y-%m-%d}"
    if study.result and study.result.message:
        yield f"  {study.result.message}"
    yield from (f"  {line}" for line in review.similar_rows(folder, settings, offer))
    yield from summary.asked(offer, folder.parameters(dataset))
    if earlier is not None and (changed := summary.changed_terms(offer.terms, earlier.terms)):
        yield f"Terms that differ from those approved for {earlier.terms.study}: {', '.join(changed)}"
    yield "What leaves this site:"
    yield from summary.leaving(offer.terms, dataset)
    conflicts = review.conflicts(settings, offer, started=study.has_started)
    for title, lines in (
        ("Conflicts with the policy", conflicts),
        ("Missing packages", review.missing_packages(offer)),
    ):
        yield f"{title}:{'' if lines else ' none'}"
        yield from (f"  {line}" for line in lines)
    yield ""
    yield from _RIGHTS
    if state in (State.WAITING, State.DECLINED, State.LEFT):
        how = "It cannot be approved while it conflicts with the policy. Afterwards" if conflicts else "To approve"
        where = "" if folder.root == Path.cwd() else f" --dir {shlex.quote(str(folder.root))}"
        yield f"{how}: metisfl site approve {study.name} {offer.short_digest}{where}"
    else:
        yield f"Digest: {offer.short_digest}; files: {folder.workplace(study.name)}"


@site.command(short_help="Let a study run.")
@click.argument("study")
@click.argument("digest")
@_in_folder
def approve(folder: SiteFolder, study: str, digest: str) -> None:
    """Let the code of STUDY run on its terms. DIGEST is what `metisfl site show` has printed.

    A study that conflicts with the policy cannot be approved.
    """
    from metisfl.offers import OfferError, review

    found = folder.study(study)
    if conflicts := review.conflicts(folder.settings(), found.offer, started=found.has_started):
        raise OfferError(f"{study} conflicts with the site's policy: {'; '.join(conflicts)}")
    _decide(folder, study, "approve", digest)


def _add_command(name: str, text: str) -> None:
    @site.command(name=name, help=text, short_help=text.partition(". ")[0] + ".")
    @click.argument("study")
    @_in_folder
    def command(folder: SiteFolder, study: str) -> None:
        folder.settings()
        _decide(folder, study, name)


_add_command("decline", "Take no part in a study. The coordinator is told, and no code runs.")
_add_command("pause", "Stop a study's learner for now. The other sites may have to wait for it.")
_add_command("resume", "Continue a study. It may have been paused, or have failed.")
_add_command("leave", "Stop taking part in a study. What the site has sent remains in the model.")


def _decide(folder: SiteFolder, name: str, command: str, digest: str = "") -> None:
    click.echo(f"{name}: {folder.decide(name, command, digest).state(datetime.now(UTC))}")
    _warn_unless_served(folder)


def _fetched(folder: SiteFolder) -> Site:
    settings = folder.settings()
    _print(folder.fetch(settings, set()), err=True)
    return settings


def _warn_unless_served(folder: SiteFolder) -> None:
    with folder.serving() as free:
        if free:
            click.echo("warning: no study runs until you start `metisfl site serve`", err=True)


def _print(lines: Iterable[str], *, err: bool = False) -> None:
    from metisfl.offers.summary import escaped

    for line in lines:
        click.echo(escaped(line), err=err)
