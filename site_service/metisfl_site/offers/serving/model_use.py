"""Prepares the folder of a study for `metisfl predict` and `metisfl evaluate`."""

from metisfl.host.files import write_private
from metisfl.project.model_code import keep_code
from metisfl.sites.outcome import CODE_FILE, CONFINEMENT_FILE, MODEL_FILE, PYTHON_FILE, has_model
from metisfl.user_code.code_digest import digest_of
from metisfl.user_code.kept_code import CodeFiles
from metisfl_site.offers import confining, environments
from metisfl_site.offers.folder import SiteFolder
from metisfl_site.offers.settings import Dataset, Site
from metisfl_site.offers.studies import Study


def prepare(folder: SiteFolder, site: Site, study: Study, *, has_new_model: bool) -> None:
    """Store the approved code, its environment and its confinement beside a model. Raises OfferError and OSError.

    Without `has_new_model`, the code is written only if it is missing, as it is for a study of an earlier release.
    """
    if (folder.workplace(study.key) / MODEL_FILE).exists():
        _write(folder, site, study, replaces_code=has_new_model)


def prepare_in_advance(folder: SiteFolder, site: Site, study: Study) -> None:
    """Store the same when training starts, because a site that misses the end is sent the model's file by hand.

    Raises OfferError and OSError.
    """
    place = folder.workplace(study.key)
    if study.offer.terms.trains and place.is_dir() and not has_model(place):
        (place / CONFINEMENT_FILE).unlink(missing_ok=True)
        _write(folder, site, study, replaces_code=True)


def _write(folder: SiteFolder, site: Site, study: Study, *, replaces_code: bool) -> None:
    place = folder.workplace(study.key)
    terms = study.offer.terms
    dataset = site.spec.datasets.get(terms.dataset, Dataset())
    if site.spec.confines and not (place / CONFINEMENT_FILE).exists():
        confining.of_study(folder, site, dataset, place, has_copy=True).keep_for_model(place)
    if terms.environment is None:
        (place / PYTHON_FILE).unlink(missing_ok=True)
    elif terms.environment in site.spec.environments:  # This follows an environment that was moved.
        write_private(place / PYTHON_FILE, f"{environments.python_of(folder, site, terms.environment)}\n".encode())
    if replaces_code or not (place / CODE_FILE).exists():
        files = study.offer.files
        modules = {name: files[name] for name in files if name.endswith(".py")}
        code = CodeFiles(
            sha256=digest_of(terms.entrypoint, modules) if modules else "",
            files=modules,
            settings={name: files[name] for name in files.keys() - modules.keys()},
            script=terms.script.file if terms.script else "",
        )
        keep_code(place, terms.entrypoint, terms.parameters | folder.parameters(dataset), code)
