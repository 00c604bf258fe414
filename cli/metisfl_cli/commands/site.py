"""`metisfl site`."""

from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl_cli.commands.offer import folder_option, print_escaped
from metisfl_site.confinement.gaps import Gap, in_order

if TYPE_CHECKING:
    from metisfl_site.offers.folder import SiteFolder
    from metisfl_site.offers.settings import Site
    from metisfl_site.offers.studies import Study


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


def _open_folder(root: Path) -> SiteFolder:
    from metisfl.host.windows import NEEDS_UNIX, on_windows
    from metisfl_cli.extras import require

    if on_windows():
        raise click.ClickException(f"`metisfl site` {NEEDS_UNIX}")
    require("learner", "threadpoolctl")
    from metisfl_site.offers.folder import SiteFolder

    return SiteFolder(root)


_in_folder = folder_option("site", _open_folder)


_DATE = click.DateTime(["%Y-%m-%d"])
_html_option = click.option(
    "--html", metavar="FILE", type=click.Path(path_type=Path, dir_okay=False), help="Write a printable page instead."
)
_by_option = click.option("--by", metavar="NAME", default="", help="Who has decided. It is recorded with your account.")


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
    help="A SitePolicy, which is copied for each of these data sets.  [default: a policy with comments, which allows "
    "training]",
)
@click.option(
    "--confine/--no-confine",
    default=True,
    help="Let each study reach only its data set and its controller. You are asked whether to accept what this "
    "machine cannot enforce. The gap Files needs --accept-gap.  [default: --confine]",
)
@click.option(
    "--accept-gap",
    "accepted_gaps",
    metavar="NAME",
    multiple=True,
    type=click.Choice([gap.value for gap in Gap]),
    help="Accept this gap of the confinement without being asked.",
)
@_in_folder
def init(
    folder: SiteFolder,
    name: str,
    inbox: str,
    coordinator: Path,
    datasets: tuple[str, ...],
    policy: Path | None,
    confine: bool,
    accepted_gaps: tuple[str, ...],
) -> None:
    """Write site.yaml, the site's key, and NAME.pub, which the coordinator needs.

    Edit site.yaml later to add data sets, or to change their policies.
    """
    from pydantic import ValidationError

    from metisfl.host.files import TextError, read_text, write_private
    from metisfl.sites.policy import read_policy
    from metisfl.spec import SpecError
    from metisfl.spec.problems import problems_of
    from metisfl_site.offers import OfferError, confining
    from metisfl_site.offers.first_policy import settings_text
    from metisfl_site.offers.format import keys
    from metisfl_site.offers.settings import Site

    if accepted_gaps and not confine:
        raise click.UsageError("--accept-gap cannot be combined with --no-confine")
    if folder.settings_file.exists():
        raise OfferError(f"{folder.settings_file} exists; edit it, or choose another folder with --dir")
    try:
        site_policy = read_policy(policy) if policy else None
        coordinator_key = read_text(coordinator)
    except SpecError as error:
        raise OfferError(f"{policy}: {error}") from error
    except TextError as error:
        raise OfferError(f"{coordinator}: {error}") from error

    own_policy = (
        {"policy": site_policy.model_dump(mode="json", by_alias=True, exclude_unset=True)} if site_policy else {}
    )
    dataset_paths = dict(map(_parse_dataset_option, datasets))
    spec = {
        "inbox": inbox if "://" in inbox else str(Path(inbox).absolute()),
        "coordinator": coordinator_key,
        "approval": "EachStudy",
        "maxRunning": 2,
        "confinement": "Disabled",
        "datasets": {key: {"parameters": {"data": path}, **own_policy} for key, path in dataset_paths.items()},
    }
    if confine:
        spec |= {"confinement": "Required", "acceptedGaps": _gaps_to_accept(accepted_gaps)}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Site", "metadata": {"name": name}, "spec": spec}
    try:
        settings = Site.model_validate(document)
    except ValidationError as error:
        raise OfferError("; ".join(problems_of(error, Site, document))) from error

    folder.root.mkdir(mode=0o700, parents=True, exist_ok=True)
    file, fingerprint = folder.publish(settings)
    write_private(folder.settings_file, settings_text(settings).encode())

    click.echo(f"{folder.settings_file}: the site's data sets and their policies")
    click.echo(f"{file}: send it to the coordinator; its fingerprint is {fingerprint}")
    coordinator_fingerprint = keys.fingerprint(keys.coordinator_key(coordinator_key))
    click.echo(f"ask the coordinator whether the fingerprint of their key is {coordinator_fingerprint}")
    if confine:
        click.echo(f"studies are {confining.applied(settings)}")
    _warn_unless_confined(settings)


def _gaps_to_accept(named: tuple[str, ...]) -> list[Gap]:
    """Return the confinement gaps to accept: the `named` ones, and those of this machine if the steward agrees.

    A gap is a restriction that cannot be enforced. The gaps Files and ScriptNetwork are accepted only if they are
    named. Raises OfferError if this machine has the gap Files and it is not named, and click.Abort.
    """
    from metisfl_site.offers import OfferError, confining

    try:
        machine_gaps = confining.gaps() - {Gap.SCRIPT_NETWORK}
    except OfferError as error:
        raise OfferError(f"{error}. To run studies without confinement, add --no-confine") from error
    gaps = in_order(machine_gaps | set(map(Gap, named)))
    if Gap.FILES in gaps and Gap.FILES not in named:
        raise OfferError(
            f"this machine cannot confine studies, because of the gap {Gap.FILES.explanation}. To run studies "
            f"nevertheless, add --accept-gap {Gap.FILES}, or --no-confine"
        )
    if unnamed := [gap for gap in gaps if gap not in named]:
        click.echo("this machine cannot confine studies fully:")
        print_escaped(f"  {gap.explanation}" for gap in unnamed)
        options = " ".join(f"--accept-gap {gap}" for gap in unnamed)
        click.echo("with --no-confine, studies would have all rights of the site's service")
        click.confirm(f"Accept these gaps, as {options} would?", abort=True)
    return gaps


def _parse_dataset_option(option: str) -> tuple[str, str]:
    """Split a NAME=PATH value of --dataset into the name and the absolute path, which must exist."""
    name, _, path = option.partition("=")
    if not path or not Path(path).expanduser().exists():
        raise click.UsageError(f"--dataset {option}: expected NAME=PATH, with a file or folder that exists")
    return name, str(Path(path).expanduser().absolute())


@site.command(short_help="Describe the site for authors of studies.")
@_in_folder
def describe(folder: SiteFolder) -> None:
    """Write NAME.description.yaml, with the data sets, their columns, rounded sizes and policies, and the packages.

    It has no rare values, bounds or paths. Read it, and send it to the coordinator, who writes and checks studies
    with it.
    """
    from metisfl.host.files import write_text
    from metisfl.spec.reading.documents import yaml_text
    from metisfl_site.offers import description

    settings = folder.settings()
    described = description.describe(folder, settings, lambda line: print_escaped([line], err=True))
    file = folder.root / f"{settings.metadata.name}{description.SUFFIX}"
    write_text(file, yaml_text(described.model_dump(mode="json", by_alias=True, exclude_defaults=True)))
    click.echo(f"{file}: read it, and then send it to the coordinator; nothing has been sent")


@site.command(short_help="Print a systemd unit for the service.")
def unit() -> None:
    """Print a systemd unit that runs `metisfl site serve` from /opt/metisfl, as the user metisfl.

    Save it as /etc/systemd/system/metisfl-site.service.
    """
    from importlib.resources import files

    click.echo(files("metisfl_site").joinpath("metisfl-site.service").read_text(encoding="utf-8"), nl=False)


@site.command(short_help="Fetch offers, and run the approved studies.")
@_in_folder
def serve(folder: SiteFolder) -> None:
    """Poll the inbox, and keep a learner running for each approved study, until SIGTERM or Ctrl-C.

    It only opens outgoing connections. After a restart, the studies continue.
    """
    from metisfl_site.offers.daemon.process import serve_until_signal
    from metisfl_site.offers.serving.service import Service

    serve_until_signal("site", folder, lambda stop: Service(folder).run(stop))


@site.command(name="list", short_help="List the studies and their states.")
@_in_folder
def list_studies(folder: SiteFolder) -> None:
    """Fetch new offers, and list all studies."""
    from metisfl.host.urls import redacted
    from metisfl_driver.display.columns import in_columns
    from metisfl_site.offers.daemon.problems import Problems
    from metisfl_site.offers.studies import State, labels

    settings = _fetch_offers(folder)
    inbox = settings.spec.inbox
    studies, problems = folder.studies()
    now = datetime.now(UTC)
    served = folder.is_served()
    print_escaped(problems, err=True)

    names = labels(studies)
    running = [study.id for study in studies if study.state(now, served=served) is State.RUNNING]
    waits = folder.waits(settings) if running else {}
    rows = [("STUDY", "STATE", "DATA SET", "")]
    for study in studies:
        state = study.state(now, served=served)
        remark = study.remark(now, served=served)
        if study.id in running and study.id in waits:
            remark = str(waits[study.id])
        rows.append((names[study.key], state, study.offer.terms.dataset, remark))
    if studies:
        print_escaped(in_columns(rows))
    else:
        print_escaped([f"no study has been offered in {redacted(inbox)}; if you expect one, check that address"])
    if served:
        print_escaped(
            (f"warning: the service has a problem with {line}" for line in Problems(folder.root).lines()), err=True
        )
    _warn_unless_confined(settings)
    _warn_unless_served(folder)


@site.command(short_help="Show what a study asks for, and its code.")
@click.argument("study")
@click.option("--code", "whole", is_flag=True, help="Show all of the code, and not only what has changed.")
@_html_option
@_in_folder
def show(folder: SiteFolder, study: str, whole: bool, html: Path | None) -> None:
    """Show the code of STUDY, what would leave the site, conflicts with the policy, and missing data and packages.

    STUDY is a name, or the id that `list` shows if several studies have that name. Code is compared with code that you
    have approved before. Nothing of it is imported.
    """
    from metisfl_site.offers.text.pages import study_page
    from metisfl_site.offers.text.reading import Reading

    reading = Reading.of(folder, _fetch_offers(folder), folder.find(study))
    if html is None:
        print_escaped(reading.lines(folder, whole=whole))
    else:
        _write_page(html, study_page(reading, datetime.now(UTC)))


@site.command(short_help="Let a study run.")
@click.argument("study")
@click.argument("digest")
@click.option(
    "--allow-similar-rows",
    is_flag=True,
    help="Grant an exception to the policy's rowSets, for this offer and for the rows that the table has now.",
)
@_by_option
@_in_folder
def approve(folder: SiteFolder, study: str, digest: str, allow_similar_rows: bool, by: str) -> None:
    """Let the code of STUDY run with the offered settings. DIGEST is what `metisfl site show` has printed.

    A study that conflicts with the policy cannot be approved.
    """
    from metisfl_site.offers import OfferError, review, row_sets
    from metisfl_site.offers.studies import Decider

    settings = folder.settings()
    offered_study = folder.find(study, digest)
    conflicts = review.conflicts(folder, settings, offered_study.offer, started=offered_study.has_started)
    conflicts += [problem.detail for problem in review.unbound_columns(folder, settings, offered_study.offer)]
    conflicts += [problem.detail for problem in review.unusable_environment(folder, settings, offered_study.offer)]
    if conflicts:
        raise OfferError(f"{study} conflicts with the site's policy: {'; '.join(conflicts)}")

    data_problems = review.lacking_data(folder, settings, offered_study.offer)
    preview = row_sets.preview(folder, settings, offered_study.offer)
    if preview.refused:
        if not allow_similar_rows:
            raise OfferError(f"{'; '.join(preview.lines())}. To approve it with an exception, add {row_sets.OPTION}")
        # Check the digest first, so that a wrong one grants no exception.
        offered_study.decided("approve", digest, Decider(), datetime.now(UTC))
        row_sets.allow(folder, offered_study.offer, preview.exception)

    _decide(folder, offered_study, "approve", by, digest)
    print_escaped((f"warning: {line}" for line in preview.similar_rows), err=True)
    if preview.doubt:
        print_escaped([f"warning: {preview.doubt}; it has no exception"], err=True)
    print_escaped((f"warning: the study may fail: {problem.detail}" for problem in data_problems), err=True)
    _warn_unless_served(folder)


def _add_decision_command(name: str, text: str) -> None:
    """Add a command that records one kind of decision about a study. `text` is its help."""
    first_sentence = text.partition(". ")[0] + "."

    @site.command(name=name, help=text, short_help=first_sentence)
    @click.argument("study")
    @_by_option
    @_in_folder
    def command(folder: SiteFolder, study: str, by: str) -> None:
        # An invalid site.yaml must not keep a study from being stopped.
        if name == "resume" or not folder.names():
            folder.settings()
        offered_study = folder.find(study)
        _decide(folder, offered_study, name, by)
        if name in ("leave", "revoke"):
            _handle_studies_with_same_code(folder, offered_study, by, revokes=name == "revoke")
        _warn_unless_served(folder)


_add_decision_command("decline", "Take no part in a study. The coordinator is told, and no code runs.")
_add_decision_command("pause", "Stop a study's learner for now. The other sites may have to wait for it.")
_add_decision_command("resume", "Continue a study. It may have been paused or refused, or have failed or ended.")
_add_decision_command("leave", "Stop taking part in a study. What the site has sent remains in the model.")
_add_decision_command(
    "revoke",
    "Take an approval back. The study stops, and so do those that were approved automatically for its code. The code "
    "is no longer known, also if the study has ended.",
)


def _decide(folder: SiteFolder, study: Study, command: str, by: str, digest: str = "") -> None:
    """Record a decision about a study, and print the study's new state."""
    from metisfl_site.offers import OfferError
    from metisfl_site.offers.studies import Decider, labels

    decided = folder.decide(study.key, command, digest, Decider(account=_account_name(), name=by))
    studies, _ = folder.studies()
    click.echo(f"{labels(studies)[study.key]}: {decided.state(datetime.now(UTC))}")
    try:
        folder.record(study.key)
    except (OfferError, OSError) as error:
        print_escaped(
            [f"warning: this holds, but no learner of the study starts until it is in the journal: {error}"], err=True
        )


def _account_name() -> str:
    """Return the name of the user's account, with the person behind it if they have used sudo."""
    import os
    import pwd
    from contextlib import suppress

    account = str(os.getuid())
    with suppress(KeyError):  # A container's user may have no name.
        account = pwd.getpwuid(os.getuid()).pw_name
    person = os.environ.get("SUDO_USER", account)
    return account if person == account else f"{person}, as {account}"


def _handle_studies_with_same_code(folder: SiteFolder, study: Study, by: str, *, revokes: bool) -> None:
    """Warn of other approved studies with the same code. With `revokes`, revoke those approved automatically."""
    from contextlib import suppress

    from metisfl_site.offers import OfferError, journal

    entries: list[journal.Entry] = []
    with suppress(OfferError):  # A damaged journal must not keep studies from being stopped.
        entries = folder.entries()

    approved_offers = (offer for offer in folder.approved() if offer.study_id == study.id)
    code_digests = {offer.code_digest for offer in (study.offer, *approved_offers)}

    studies, _ = folder.studies()
    for other in studies:
        if not other.is_approved:
            continue
        other_offer = folder.decided(other) or other.offer
        if other_offer.code_digest not in code_digests:
            continue
        if revokes and journal.was_automatic(other, entries):
            _decide(folder, other, "revoke", by)
        else:
            click.echo(f"warning: {other.id} has the same code, and remains approved until you revoke it", err=True)


@site.command(short_help="Account for all studies.")
@click.option("--from", "first", metavar="YYYY-MM-DD", type=_DATE, help="First day to account for, in UTC.")
@click.option("--until", "last", metavar="YYYY-MM-DD", type=_DATE, help="Last day to account for, in UTC.")
@_html_option
@_in_folder
def report(folder: SiteFolder, first: datetime | None, last: datetime | None, html: Path | None) -> None:
    """Show who has decided what, what has left the site, and what remains of each limit."""
    from metisfl_site.offers.accounts import SiteAccount
    from metisfl_site.offers.period import Period
    from metisfl_site.offers.text.pages import report_page

    if first is not None and last is not None and first > last:
        raise click.UsageError(f"--from {first:%Y-%m-%d} is after --until {last:%Y-%m-%d}")
    period = Period(first.date() if first else None, last.date() if last else None)
    account = SiteAccount.of(folder, folder.settings(), period)
    if html is None:
        print_escaped(account.lines())
    else:
        _write_page(html, report_page(account))
        print_escaped((f"warning: {problem}" for problem in account.problems), err=True)


@site.command(short_help="Remove the files of studies that are over.")
@click.argument("studies", metavar="[STUDY]...", nargs=-1)
@click.option("--models", is_flag=True, help="Also remove the final models, and the files that studies have saved.")
@click.option("--dry-run", is_flag=True, help="Only list what would be removed.")
@_in_folder
def clean(folder: SiteFolder, studies: tuple[str, ...], models: bool, dry_run: bool) -> None:
    """Remove the working files of all studies that are over, or of those named. They cannot be continued afterwards.

    The offers, the journal, the ledgers and what was spent of each limit remain. Without --models, so do the final
    model and the files that a study has saved in its working folder.
    """
    from metisfl.text import listed
    from metisfl_site.offers import OfferError
    from metisfl_site.offers.serving import cleaning

    folder.settings()
    now = datetime.now(UTC)
    served = folder.is_served()
    if studies:
        chosen = [folder.find(name) for name in studies]
        for study in chosen:
            if not cleaning.is_over(study, now, served=served):
                state = study.state(now, served=served)
                remark = study.remark(now, served=served)
                explanation = "; ".join(filter(None, [state, remark]))
                raise OfferError(f"{study.id} has not run, or is not over ({explanation})")
    else:
        chosen, _ = folder.studies()

    has_found_files = False
    for study in chosen:
        if not cleaning.is_over(study, now, served=served):
            continue
        paths = cleaning.removable(folder, study, model=models)
        if not paths:
            continue
        has_found_files = True
        if not dry_run:
            cleaning.remove(folder, study, paths)
        place = folder.workplace(study.key)
        names = listed(str(path.relative_to(place)) for path in paths)
        print_escaped([f"{place}: {'would remove' if dry_run else 'removed'} {names}"])
    if not has_found_files:
        click.echo("there is nothing to remove")


def _write_page(file: Path, text: str) -> None:
    from metisfl.host.files import write_text

    write_text(file, text)
    click.echo(f"wrote {file}")


def _fetch_offers(folder: SiteFolder) -> Site:
    """Fetch new offers and print the problems with them. Returns the site's settings."""
    settings = folder.settings()
    print_escaped(folder.fetch(settings, set()), err=True)
    return settings


def _warn_unless_confined(settings: Site) -> None:
    from metisfl_site.offers.confining import ADVICE

    if not settings.spec.confines:
        click.echo(f"warning: {ADVICE}", err=True)
    elif Gap.FILES in settings.spec.accepted_gaps:
        click.echo(f"warning: site.yaml accepts the gap {Gap.FILES.explanation}", err=True)


def _warn_unless_served(folder: SiteFolder) -> None:
    if not folder.is_served():
        click.echo("warning: no study runs until you start `metisfl site serve`", err=True)
