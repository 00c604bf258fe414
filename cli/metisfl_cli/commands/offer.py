"""`metisfl offer`."""

import shlex
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from metisfl_cli.options import cluster_options, opened_run

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    from metisfl_cli.offer_making import OfferedCode, OfferedFederation
    from metisfl_site.offers.format.keys import SiteCard
    from metisfl_site.offers.format.offer import Offer

_FILE = click.Path(path_type=Path, dir_okay=False)
_FOLDER = click.Path(path_type=Path, file_okay=False, exists=True)
_SETTLING_SECONDS = 1.0


@contextmanager
def one_line_errors() -> Iterator[None]:
    """Turn problems with offers and files into a ClickException, whose text cannot control the terminal."""
    from metisfl_site.offers import OfferError
    from metisfl_site.offers.text.summary import escaped

    try:
        yield
    except OfferError as error:
        raise click.ClickException(escaped(str(error))) from error
    except BrokenPipeError:
        raise
    except OSError as error:
        raise click.ClickException(escaped(f"{error.filename or 'a file'}: {error.strerror or error}")) from error


def folder_option(
    owner: str, open_folder: Callable[[Path], object]
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Return a decorator that adds the option --dir. The command gets the opened folder as its first argument."""

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        @click.option(
            "--dir",
            "root",
            metavar="DIR",
            type=click.Path(path_type=Path, file_okay=False),
            default=".",
            help=f"The {owner}'s folder.  [default: the current folder]",
        )
        @wraps(command)
        def with_folder(root: Path, **options: Any) -> None:
            with one_line_errors():
                command(open_folder(root.absolute()), **options)

        return with_folder

    return decorate


def print_escaped(lines: Iterable[str], *, err: bool = False) -> None:
    """Print lines with their control characters escaped, so that they cannot control the terminal."""
    from metisfl_site.offers.text.summary import escaped

    for line in lines:
        click.echo(escaped(line), err=err)


def _create_key_and_exit(context: click.Context, _: click.Parameter, file: Path | None) -> None:
    """Create a signing key and end the command, if --new-key is given. This is a Click callback."""
    if file is not None:
        from metisfl_site.offers.format.keys import fingerprint, new_signing_key

        with one_line_errors():
            key = new_signing_key(file)
        click.echo(f"{file}: the signing key; keep it secret, and outside of the cluster")
        click.echo(f"{file}.pub: give it to each site; its fingerprint is {fingerprint(key)}")
        context.exit()


@click.command(short_help="Offer a study to sites.")
@click.argument("study", metavar="RUN_OR_NAME")
@click.option("--sites", metavar="DIR", type=_FOLDER, required=True, help="Folder with the sites' .pub files.")
@click.option("--sign", metavar="FILE", type=_FILE, required=True, help="Your signing key.")
@click.option("--to", metavar="INBOX", required=True, help="Folder, or s3://, gs:// or az:// URL, that sites read.")
@click.option(
    "--code",
    metavar="DIR",
    type=_FOLDER,
    help="Folder with the code.  [default: the federation's ConfigMap, or else the current folder]",
)
@click.option("--include", metavar="PATH", multiple=True, help="Also offer this text file, folder or pattern.")
@click.option(
    "--days", type=click.IntRange(1, 365), default=30, show_default=True, help="Time for sites to approve the study."
)
@click.option("--dry-run", is_flag=True, help="Only list the files that would be sent, and to which sites.")
@click.option("--withdraw", is_flag=True, help="Take the offer back. Sites stop the study, and cannot approve it.")
@click.option("--endpoint", metavar="HOST:PORT", help="For a cluster: as in `metisfl bundle`.")
@cluster_options
@click.option(
    "--new-key",
    metavar="FILE",
    type=_FILE,
    is_eager=True,
    expose_value=False,
    callback=_create_key_and_exit,
    help="Only create a signing key, as FILE and FILE.pub.",
)
def offer(
    study: str,
    sites: Path,
    sign: Path,
    to: str,
    code: Path | None,
    include: tuple[str, ...],
    days: int,
    dry_run: bool,
    withdraw: bool,
    endpoint: str | None,
    namespace: str | None,
    kube_context: str | None,
) -> None:
    """Sign the code and the settings of a study, and encrypt them for each of its sites.

    RUN_OR_NAME is the output folder of a run that has started, or else the name of a Federation in a cluster. Each
    external group gets an offer if a site has its name. To renew or change an offer, run the command again. With
    --withdraw, a name or an id is looked up in the inbox, so the federation need not exist any more.

    Your own rule on this machine is imported, if that is possible, to tell the sites which values it gives.

    \b
    Examples:
      metisfl offer --new-key consortium
      metisfl offer study-2 --sites sites/ --sign consortium --to s3://files/consortium
      metisfl offer study-2 --sites sites/ --sign consortium --to s3://files/consortium --withdraw
    """
    from datetime import UTC, datetime, timedelta

    from metisfl.spec import SpecError
    from metisfl_cli.offer_making import OfferedCode, datasets_of, make_offers, refused_by_floors
    from metisfl_driver.bundle import BundleError
    from metisfl_driver.submission import SubmissionError
    from metisfl_site.offers import OfferError
    from metisfl_site.offers.description import check_releases
    from metisfl_site.offers.format.keys import read_signing_key
    from metisfl_site.offers.format.offer import MAX_BYTES, TOO_LARGE, seal
    from metisfl_site.offers.settings import read_cards

    with one_line_errors():
        key = read_signing_key(sign)
        cards = read_cards(sites)
        now = datetime.now(UTC)
        if withdraw:
            _withdraw(study, cards, key, to, dry_run=dry_run)
            return

        try:
            source = _find_source(study, endpoint, namespace, kube_context)
            offered_code = OfferedCode.of(source, code, include)
        except (SpecError, BundleError, SubmissionError, UnicodeError) as error:
            raise OfferError(f"{study} cannot be offered: {error}") from error

        offers = make_offers(source, offered_code, list(cards), now, now + timedelta(days))
        if not offers:
            groups = ", ".join(source.bundles) or "none"
            site_names = ", ".join(cards) or "none"
            raise OfferError(f"no external group ({groups}) has the name of a site in {sites} ({site_names})")
        check_releases(sites, [site_offer.site for site_offer in offers], source.federation.spec.learner.environment)
        sealed = {site_offer.site: seal(site_offer, key, cards[site_offer.site].key) for site_offer in offers}
        if max(map(len, sealed.values())) > MAX_BYTES:
            raise OfferError(f"the offer cannot be sent: {TOO_LARGE}")

        _list_code(source, offered_code)
        _send_all(offers, sealed, datasets_of(cards, sites), to, dry_run=dry_run)
        print_escaped((f"warning: {line}" for line in refused_by_floors(offers, sites)), err=True)
    for group in sorted(source.bundles.keys() - cards.keys()):
        click.echo(f"warning: {group} gets no offer, because {sites} has no file of such a site", err=True)


def _send_all(
    offers: list[Offer], sealed: dict[str, bytes], datasets: dict[str, set[str]], to: str, *, dry_run: bool
) -> None:
    """Put each offer into the inbox. `sealed` has the encrypted offers, and `datasets` the data sets, by site."""
    if "://" not in to and not dry_run:
        Path(to).mkdir(parents=True, exist_ok=True)
    for site_offer in offers:
        _send(site_offer, sealed[site_offer.site], to, dry_run=dry_run)
        if site_offer.terms.dataset not in datasets[site_offer.site]:
            click.echo(f"warning: the file of {site_offer.site} lists no data set {site_offer.terms.dataset}", err=True)
    if not dry_run:
        _check_still_in_inbox(offers[0].study_id, sealed, to)


def _send(offer: Offer, sealed: bytes, to: str, *, dry_run: bool) -> None:
    """Put one encrypted offer into its site's inbox, and warn if that has another study of the same name."""
    from metisfl_site.offers.format.inbox import Inbox

    description = f"{offer.terms.study} as {offer.short_digest}, until {offer.expires:%Y-%m-%d}"
    inbox = Inbox(to, offer.site)
    if dry_run:
        click.echo(f"{offer.site}: would offer {description}")
        return
    inbox.put(offer.study_id, sealed)
    click.echo(f"{offer.site}: offered {description}")
    other_study_ids = [study_id for study_id in inbox.ids(offer.terms.study) if study_id != offer.study_id]
    if other_study_ids:
        click.echo(
            f"warning: {offer.site} was offered another run with this name ({other_study_ids[-1]}), and calls this one "
            f"{offer.study_id}",
            err=True,
        )


def _check_still_in_inbox(study_id: str, sent: dict[str, bytes], to: str) -> None:
    """Raise OfferError unless the inbox still has what was `sent` to each site."""
    from metisfl_site.offers import OfferError
    from metisfl_site.offers.format.inbox import Inbox

    if "://" in to:  # A command that has read the index before this one wrote it needs a moment to replace it.
        time.sleep(_SETTLING_SECONDS)
    overwritten_sites = [site for site, sealed in sent.items() if not Inbox(to, site).has(study_id, sealed)]
    if overwritten_sites:
        raise OfferError(
            f"another command has overwritten {study_id} for {', '.join(overwritten_sites)}; run this one again"
        )


def _withdraw(study: str, cards: dict[str, SiteCard], key: Ed25519PrivateKey, to: str, *, dry_run: bool) -> None:
    """Replace the offer of `study` with a signed withdrawal in the inbox of each site that has it."""
    from datetime import UTC, datetime

    from metisfl_cli.offer_making import offered_to
    from metisfl_driver.local.folder.marker import RunIdentity
    from metisfl_driver.local.folder.run_folder import RunFolder
    from metisfl_site.offers.format.inbox import Inbox
    from metisfl_site.offers.format.offer import Withdrawal, seal

    study_id, sites = offered_to(study, to, list(cards))
    sealed_withdrawals = {}
    for site in sites:
        if not dry_run:
            withdrawal = Withdrawal(withdrawn=study_id, site=site, issued=datetime.now(UTC))
            sealed_withdrawals[site] = seal(withdrawal, key, cards[site].key)
            Inbox(to, site).put(study_id, sealed_withdrawals[site])
        click.echo(f"{site}: {'would withdraw' if dry_run else 'withdrew'} {study_id}")
    _check_still_in_inbox(study_id, sealed_withdrawals, to)

    other_sites = [site for site in cards if site not in sites]
    if RunIdentity.of(Path(study)) is not None:
        other_sites = [site for site in other_sites if RunFolder(Path(study)).bundle(site).exists()]
    if other_sites:
        reason = "their part of the inbox does not list it, or may not be read"
        click.echo(f"warning: it is not withdrawn from {', '.join(other_sites)}: {reason}", err=True)
    click.echo("sites keep the files that they have fetched")


def _find_source(
    study: str, endpoint: str | None, namespace: str | None, kube_context: str | None
) -> OfferedFederation:
    """Read the federation to offer. `study` is the folder of a local run, or the name of a Federation."""
    from pydantic import ValidationError

    from metisfl_cli.offer_making import OfferedFederation
    from metisfl_driver.local.folder.marker import RunIdentity
    from metisfl_driver.runs.folder import FolderRun

    has_run = RunIdentity.of(Path(study)) is not None
    with opened_run(study, namespace, kube_context, prefer_path=has_run) as run:
        if isinstance(run, FolderRun):
            if endpoint:
                raise click.UsageError("--endpoint is for a cluster; a run gets it from `metisfl run --endpoint`")
            return OfferedFederation.of_run(Path(study))
        try:
            return OfferedFederation.in_cluster(run.cluster, study, endpoint)
        except ValidationError as error:
            raise click.UsageError("--endpoint must be HOST:PORT") from error


def _list_code(source: OfferedFederation, code: OfferedCode) -> None:
    """Print which files are offered and which are not, and warn of those that may be tables or are missing."""
    from metisfl.project.file_rules import Reason
    from metisfl.project.records import looks_like_records
    from metisfl.sites.study_terms import Script
    from metisfl_site.offers.format.code import files_of
    from metisfl_site.offers.text.summary import escaped

    files = files_of(code.archive)
    click.echo(f"code: {', '.join(files) or 'no files'}")
    if code.left_out:
        click.echo(escaped(f"not offered, unless in learner.files or --include: {', '.join(code.left_out)}"))
    left_out_tables = [name for name, reason in code.left_out.items() if reason == Reason.RECORDS]
    if left_out_tables:
        click.echo(escaped(f"left out, because they look like rows of a table: {', '.join(left_out_tables)}"))
    tables = [name for name, content in files.items() if looks_like_records(name, content)]
    if tables:
        click.echo(f"warning: every site can read these files, which look like tables: {', '.join(tables)}", err=True)
    print_escaped((f"warning: {warning}" for warning in code.warnings), err=True)

    spec = source.federation.spec
    if (script := Script.of(spec.learner.command or ())) is not None:
        click.echo(escaped(f"script: {shlex.join([script.file, *script.arguments])}; each site uses its own launcher"))
        return
    entrypoints = spec.custom_analyses if spec.analyses else [spec.learner.entrypoint]
    for entrypoint in entrypoints:
        if not code.has_entrypoint(entrypoint):
            click.echo(
                f"warning: {entrypoint} is not in these files, so sites must have it installed; see --code", err=True
            )
