"""Compares an offer with a site's policy, packages and earlier approvals. Nothing of the offer's code is imported."""

from __future__ import annotations

import ast
import json
import os
import subprocess
import sys
import warnings
from collections.abc import Iterator, Mapping, Sequence
from importlib.metadata import PackageNotFoundError, version
from importlib.util import find_spec
from pathlib import PurePosixPath

from packaging.requirements import Requirement

from metisfl.offers import OfferError
from metisfl.offers.folder import SiteFolder
from metisfl.offers.offer import Offer
from metisfl.offers.settings import Site
from metisfl.sites.budget_file import RecordError
from metisfl.sites.policy import PolicyFile
from metisfl.sites.record import Record, records_folder
from metisfl.sites.row_history import notice_lines

_CHECK_SECONDS = 120


def policy_file(site: Site, offer: Offer) -> str:
    """The policy of the offer's data set, which the site must have, together with the offer's terms."""
    policy = site.spec.policy(offer.terms.dataset)
    file = PolicyFile(api_version=site.api_version, kind="SitePolicy", spec=policy, approved=offer.terms)
    return file.model_dump_json(by_alias=True, exclude_none=True)


def conflicts(site: Site, offer: Offer, *, started: bool = False) -> list[str]:
    """Why the site's learner would refuse the study, sooner or later. `started`: the study has already used a part of
    the data set's limits. Raises OfferError."""
    terms = offer.terms
    if (dataset := site.spec.datasets.get(terms.dataset)) is None:
        return [f"spec.datasets: this site has no data set {terms.dataset}"]
    # The rules belong to the learner, which core does not import.
    command = [sys.executable, "-P", "-m", "metisfl_learner.commands.conflicts"]
    question = {"file": policy_file(site, offer), "parameters": dataset.parameters, "started": started}
    try:
        answer = subprocess.run(
            command, input=json.dumps(question), capture_output=True, text=True, timeout=_CHECK_SECONDS, check=True
        )
    except subprocess.SubprocessError as error:
        why = str(getattr(error, "stderr", None) or error).strip().splitlines()[-1]
        raise OfferError(f"the offer cannot be compared with the policy: {why}") from error
    found: list[str] = json.loads(answer.stdout)
    if terms.scheme.facts.encrypted and dataset.model_key is None:
        found.append(f"spec.datasets.{terms.dataset}.modelKey: models are encrypted; get the key from another site")
    return found


def similar_rows(folder: SiteFolder, site: Site, offer: Offer) -> list[str]:
    """What the study's learner has found when it compared its rows with those of earlier analyses."""
    if offer.terms.dataset not in site.spec.datasets:
        return []
    record = Record(
        records_folder(os.environ, None) or folder.root / "budgets", site.spec.policy(offer.terms.dataset).dataset
    )
    try:
        return notice_lines(record, offer.terms.study)
    except RecordError as error:
        return [str(error)]


def missing_packages(offer: Offer) -> list[str]:
    """Requirements that this environment does not meet, and modules that the code imports and it lacks."""
    unmet = [problem for line in offer.requirements if (problem := _unmet(line))]
    own = {part.removesuffix(".py") for name in offer.files for part in PurePosixPath(name).parts}
    # For a name without dots, find_spec imports nothing.
    lacking = (name for name in sorted(set(_imported(offer.files)) - own - {"__main__"}) if find_spec(name) is None)
    return [*unmet, *(f"module {name}" for name in lacking)]


def closest(offer: Offer, approved: Sequence[Offer]) -> Offer | None:
    """The approved offer to compare with: the last with the same code, or else of the same study or entrypoint."""

    def likeness(other: Offer) -> tuple[bool, ...]:
        same = (other.terms.study == offer.terms.study, other.terms.entrypoint == offer.terms.entrypoint)
        return other.files == offer.files, *same

    return max(reversed(approved), key=likeness, default=None)


def is_known(offer: Offer, approved: Sequence[Offer]) -> bool:
    """Whether the same class of the same code, with the same analyses, was approved for the same data set."""

    def essence(of: Offer) -> tuple[object, ...]:
        terms = of.terms
        # An analysis that names no columns reads all of them.
        return terms.dataset, terms.entrypoint, of.files, terms.analyses, terms.analyses and terms.table

    return essence(offer) in map(essence, approved)


def _unmet(line: str) -> str | None:
    try:
        wanted = Requirement(line)
        if wanted.marker is not None and not wanted.marker.evaluate():
            return None
        found = version(wanted.name)
        return None if wanted.specifier.contains(found, prereleases=True) else f"{line} (this site has {found})"
    except (PackageNotFoundError, ValueError):
        return line


def _imported(files: Mapping[str, bytes]) -> Iterator[str]:
    for content in (content for name, content in files.items() if name.endswith(".py")):
        try:
            # The text of a warning would bring the code to the terminal without being escaped.
            with warnings.catch_warnings(action="ignore"):
                tree = ast.parse(content)
        except (SyntaxError, ValueError, RecursionError, MemoryError):
            continue
        for node in ast.walk(tree):
            if isinstance(node, ast.Import):
                yield from (alias.name.partition(".")[0] for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                yield node.module.partition(".")[0]
