"""The coordinator's side: the offers for the sites of a local run, or of a federation in a cluster."""

import base64
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Self

from metisfl import workspace
from metisfl.extensions.foresight import first_values
from metisfl.extensions.loading import ExtensionError
from metisfl.federation.default_masks import as_running
from metisfl.federation.fixed_fields import with_stored_defaults
from metisfl.project.file_rules import Reason
from metisfl.project.records import looks_like_records
from metisfl.sites.settings import SiteSettings
from metisfl.sites.study_terms import Script, StudyTerms
from metisfl.spec import Federation, load_federation
from metisfl.spec.gradient_steps import planned_steps
from metisfl.tls.pem import read_certificates
from metisfl_driver.bundle import Bundle, read_bundle
from metisfl_driver.local.folder import stored_fields
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.origin import offers_all_modules
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.submission.files import refuse_secrets
from metisfl_driver.submission.objects import MAX_BYTES, archive_of, zipped
from metisfl_driver.submission.project import Project
from metisfl_driver.submission.requirements_file import RequirementsFile
from metisfl_site.offers import OfferError
from metisfl_site.offers.description import read_descriptions
from metisfl_site.offers.format.code import files_of, with_gradient_steps, with_rule_values
from metisfl_site.offers.format.inbox import Inbox
from metisfl_site.offers.format.keys import SiteCard
from metisfl_site.offers.format.offer import Offer, study_id
from metisfl_site.offers.format.statement import statement_of

if TYPE_CHECKING:
    from metisfl_driver.cluster.access import Cluster

_NEEDS_TLS = "sites accept offers only from federations with TLS; remove spec.security.tls.mode"


def datasets_of(cards: Mapping[str, SiteCard], folder: Path) -> dict[str, set[str]]:
    """Return the names of each site's data sets.

    A site sends its public file only once, so its description in `folder` can list newer ones.
    """
    datasets = {name: set(card.spec.datasets) for name, card in cards.items()}
    with suppress(OfferError):  # An offer needs no description. `metisfl check --sites` says what is wrong with it.
        for name, description in read_descriptions(folder).items():
            datasets.setdefault(name, set()).update(description.spec.datasets)
    return datasets


def refused_by_floors(offers: Sequence[Offer], folder: Path) -> Iterator[str]:
    """Yield a line for each floor by which a site would refuse its offer.

    A site without a description in `folder` is assumed to name its own data, and to have lowered no floor.
    """
    # The learner's rules import NumPy and gRPC, which a withdrawal does not need.
    from metisfl_site.offers.conflicts import beyond_floors

    descriptions = {}
    with suppress(OfferError):  # An offer needs no description. `metisfl check --sites` says what is wrong with it.
        descriptions = read_descriptions(folder)
    for offer in offers:
        description = descriptions.get(offer.site)
        dataset = description.spec.datasets.get(offer.terms.dataset) if description else None
        policy = dataset.policy if dataset else None
        own_parameters = dict.fromkeys(dataset.own_parameters if dataset else ["data"], "")
        site = SiteSettings(policy, own_parameters, is_external=True, allows_plain_updates=offer.terms.is_readable)
        for reason in beyond_floors(site, offer.terms, gradient_steps=offer.has_gradient_steps):
            yield f"{offer.site} would refuse the study, because of {reason}"


@dataclass(frozen=True)
class OfferedFederation:
    """A federation that exists, and whose study can be offered."""

    federation: Federation
    uid: str
    bundles: Mapping[str, Bundle]
    """The bundles of its external groups, by their names."""

    embedded: Mapping[str, str]
    """The files of its ConfigMap, unless that has an archive."""

    submitted: bytes | None = None
    """The archive of `metisfl submit`, which its pods run."""

    is_local: bool = True
    """Whether its code runs on this machine. If not, somebody else may have written its ConfigMap."""

    has_all_modules: bool = False
    """Whether its offers have all Python files, as sites have approved them with an earlier release."""

    @classmethod
    def of_run(cls, root: Path) -> Self:
        """Read the run in a folder. Raises OfferError, SpecError, BundleError, UnicodeError and OSError."""
        if (identity := RunIdentity.of(root)) is None:
            raise OfferError(f"{root} is not the folder of a run; name the --output of `metisfl run`")
        # If the user's own federation.yaml is in this folder, the run's copy has another name. Look for that first.
        run_folder = RunFolder(root, root / "federation.yaml")
        federation = load_federation(
            run_folder.federation if run_folder.federation.exists() else RunFolder(root).federation
        )
        try:
            if run_folder.has_ended():
                raise OfferError(f"the run in {root} has ended; start a new one, or continue it with --resume")
        except RunFolderError as error:
            raise OfferError(str(error)) from error

        bundle_files = {name: run_folder.bundle(name) for name in _external_group_names(federation)}
        if not all(file.exists() for file in bundle_files.values()):
            raise OfferError(f"the run in {root} has not written its bundles yet; wait until it has started")
        embedded = {
            file.name: file.read_text(encoding="utf-8") for file in run_folder.source.glob("*") if file.is_file()
        }
        bundles = {name: read_bundle(file) for name, file in bundle_files.items()}
        stored = stored_fields.in_history(run_folder.history, identity.uid)
        federation = with_stored_defaults(federation, stored)
        return cls(federation, identity.uid, bundles, embedded, has_all_modules=offers_all_modules(run_folder))

    @classmethod
    def in_cluster(cls, cluster: Cluster, name: str, endpoint: str | None) -> Self:
        """Read a Federation in a cluster. Raises OfferError, ClusterError and SpecError."""
        from metisfl_driver.cluster.bundles import bundle_of
        from metisfl_driver.cluster.federations import federation as read_federation
        from metisfl_driver.cluster.federations import identity
        from metisfl_driver.cluster.formatting import has_ended

        resource = read_federation(cluster, name)
        if has_ended(resource):
            raise OfferError(f"the federation {name} has ended; submit a new one, or continue it")
        federation = as_running(resource)

        config_map = {}
        if (reference := federation.spec.learner.source_ref) is not None:
            config_map = cluster.get(f"/api/v1/namespaces/{cluster.namespace}/configmaps/{reference.name}")
        encoded_archive = config_map.get("binaryData", {}).get(workspace.ARCHIVE)
        bundles = {group: bundle_of(cluster, name, group, endpoint) for group in _external_group_names(federation)}
        embedded = {} if encoded_archive else config_map.get("data", {})
        return cls(
            federation=federation,
            uid=identity(cluster, resource),
            bundles=bundles,
            embedded=embedded,
            submitted=encoded_archive and base64.b64decode(encoded_archive),
            is_local=False,
        )


@dataclass(frozen=True)
class OfferedCode:
    """The code that an offer contains."""

    archive: bytes
    requirements: list[str]
    left_out: Mapping[str, str]
    """The files of the project that are not offered, with the reasons."""

    rule_values: Mapping[str, list[str]] = field(default_factory=dict)
    """For a rule that defines `instruct`: the names of the values that each site gets in round 1."""

    rule_problem: str = ""
    """Why the rule could not be asked for its values. It may exist only in a cluster."""

    warnings: Sequence[str] = ()
    """Sentences about modules that are left out, although the code may need them."""

    @classmethod
    def of(cls, source: OfferedFederation, folder: Path | None, include: Sequence[str]) -> Self:
        """Collect the code in `folder`, or else in the federation's ConfigMap, or else in the current folder.

        Raises OfferError, SubmissionError and OSError.
        """
        spec = source.federation.spec
        has_own_code = spec.custom_analyses or folder or include
        if spec.analyses and not has_own_code:
            return cls(archive=zipped({}), requirements=[], left_out={})

        left_out: dict[str, str] = {}
        selected: set[str] = set()
        warnings: list[str] = []
        has_code_in_config_map = bool(source.submitted or source.embedded)
        if folder is not None or include or not has_code_in_config_map:
            project = Project.for_sites(
                folder or Path(), source.federation, dict(source.embedded), include, all_modules=source.has_all_modules
            )
            archive = archive_of(project)
            left_out.update(project.selection.left_out)
            selected = project.selection.sent.keys() - source.embedded.keys()
            warnings = project.selection.warnings
        else:
            archive = source.submitted or zipped({name: text.encode() for name, text in source.embedded.items()})
        if len(archive) > MAX_BYTES:
            raise OfferError(f"the code has more than {MAX_BYTES // 1_000_000} MB after compression")

        # The files of a ConfigMap were not selected here, so they have not been checked yet.
        files = files_of(archive)
        tables = [name for name in files if name not in selected and _is_unnamed_table(name, files[name], include)]
        if tables:
            files = {name: content for name, content in files.items() if name not in tables}
            archive = zipped(files)
            left_out.update(dict.fromkeys(tables, Reason.RECORDS))

        refuse_secrets({name: files[name] for name in files if name not in selected and name not in include})

        _check_main_file(source.federation, files, left_out)
        requirements = _requirements(folder or Path(), files)
        if not source.is_local and folder is None and has_code_in_config_map:
            return cls(archive, requirements, left_out)  # A cluster's code must not run beside the signing key.
        try:
            rule_values = first_values(spec, folder or Path(), source.embedded if source.is_local else {})
        except ExtensionError as error:
            return cls(archive, requirements, left_out, rule_problem=str(error), warnings=warnings)
        return cls(archive, requirements, left_out, rule_values, warnings=warnings)

    def archive_for(self, site: str) -> bytes:
        """Return the archive for one site's offer, which also says what the rule gives to that site."""
        names = self.rule_values.get(site)
        return self.archive if names is None else with_rule_values(self.archive, names)

    def has_entrypoint(self, entrypoint: str) -> bool:
        files = files_of(self.archive)
        return any(name in files for name in _files_of_entrypoint(entrypoint))


def _files_of_entrypoint(entrypoint: str) -> tuple[str, str]:
    """Return the two files that can define an entrypoint's module."""
    module = entrypoint.partition(":")[0].replace(".", "/")
    return (f"{module}.py", f"{module}/__init__.py")


def _check_main_file(federation: Federation, files: Mapping[str, bytes], left_out: Mapping[str, str]) -> None:
    """Raise OfferError if the script is not offered, or if the file of the learner's class was left out."""
    script = Script.of(federation.spec.learner.command or ())
    if script is not None and script.file not in files:
        raise OfferError(f"the script {script.file} is not among the offered files; see --code and --include")
    for name in _files_of_entrypoint(federation.spec.learner.entrypoint):
        if name in left_out and name not in files:
            raise OfferError(f"{name} is not offered ({left_out[name]}); add it with --include {name}")


def _requirements(folder: Path, files: Mapping[str, bytes]) -> list[str]:
    """Return the requirements in the folder's requirements.txt, if that is among the offered files."""
    file = folder / workspace.REQUIREMENTS
    if file.name not in files or not file.is_file():
        return []
    requirements_file = RequirementsFile.read(file)
    wanted = [requirement for requirement, _ in requirements_file.wanted]
    return [str(requirement) for requirement in (*wanted, *requirements_file.of_extras)]


def check_can_be_offered(federation: Federation) -> None:
    """Raise OfferError if sites could not accept an offer of this federation."""
    spec = federation.spec
    if spec.learner.command and Script.of(spec.learner.command) is None:
        raise OfferError(
            "this spec.learner.command cannot be offered; it must be a launcher, a Python file and its arguments, as "
            "in [python, train.py], without variables or a shell. Each site uses its own launcher"
        )
    if spec.learner.dataset is None:
        raise OfferError("set spec.learner.dataset to the name that the sites have for their data")
    if not spec.security.tls.enabled:
        raise OfferError(_NEEDS_TLS)


def make_offers(
    source: OfferedFederation, code: OfferedCode, sites: Sequence[str], now: datetime, expires: datetime
) -> list[Offer]:
    """Return an offer for each external group that is named in `sites`. Raises OfferError."""
    spec = source.federation.spec
    check_can_be_offered(source.federation)
    offers = []
    for group in spec.learner_groups:
        if not group.external or group.name not in sites:
            continue
        bundle = source.bundles[group.name]
        if bundle.spec.tls is None:
            raise OfferError(_NEEDS_TLS)
        enrols_until = read_certificates(bundle.spec.tls.certificate.encode())[0].not_valid_after_utc
        if enrols_until <= now:
            raise OfferError(f"the bundle of {group.name} has expired; restart the run with --resume to renew it")
        archive = code.archive_for(group.name)
        if planned_steps(spec) and not group.evaluates_only:
            archive = with_gradient_steps(archive)
        offers.append(
            Offer(
                site=group.name,
                issued=now,
                expires=min(expires, enrols_until),
                terms=StudyTerms.of(source.federation, source.uid, group),
                requirements=code.requirements,
                archive=archive,
                bundle=bundle,
                statement=statement_of(source.federation),
            )
        )
    return offers


def offered_to(study: str, inbox: str, sites: Sequence[str]) -> tuple[str, list[str]]:
    """Return the id of a study, and the sites that were offered it.

    `study` is a run's folder, or a name or an id in the inbox. Raises OfferError.
    """
    run = RunIdentity.of(Path(study))
    name_or_id = study if run is None else study_id(run.federation, run.uid)
    ids_by_site = {site: Inbox(inbox, site).ids(name_or_id) for site in sites}
    ids = sorted({offered_id for site_ids in ids_by_site.values() for offered_id in site_ids})
    if not ids:
        raise OfferError(f"the inbox lists no study {study}; if release 0.3.0 has offered it, first offer it again")
    if len(ids) > 1:
        raise OfferError(f"several studies are named {study}; name a run's folder, or one of {', '.join(ids)}")
    return ids[0], [site for site, site_ids in ids_by_site.items() if site_ids]


def _is_unnamed_table(name: str, content: bytes, include: Sequence[str]) -> bool:
    """Return whether a file looks like rows of a table, and is neither Python code nor named with --include."""
    return name not in include and not name.endswith(".py") and looks_like_records(name, content)


def _external_group_names(federation: Federation) -> list[str]:
    return [group.name for group in federation.spec.learner_groups if group.external]
