"""`metisfl join --aggregate`: an aggregator at a site, with its controller and learners, on one machine."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from metisfl.display.interface import Display
from metisfl.federation.groups import ENTRYPOINT, LEARNERS
from metisfl.host.platforms import usable_processors
from metisfl.local.folder.marker import MARKER
from metisfl.local.folder.run_folder import RunFolder
from metisfl.local.plan import HostSettings
from metisfl.local.processes.group import Launch
from metisfl.local.results.outcome import Outcome
from metisfl.local.run import run_federation
from metisfl.local.session import Limits
from metisfl.spec import API_GROUP, API_VERSION, KIND, Federation, parse_federation
from metisfl.variables import LearnerVariable

OTHERS = "others"
"""The group of learners on other machines of the site."""


class TermsError(Exception):
    """The federation gave no terms. `code` is the exit status of a learner in the same situation."""

    def __init__(self, code: int) -> None:
        super().__init__(f"exit status {code}")
        self.code = code


@dataclass(frozen=True)
class SiteGroup:
    """`learners`: on this machine. `others`: maximum number on other machines, which connect to `listen`, as host:port.
    `import_path`: folder with the learners' code."""

    entrypoint: str
    learners: int
    others: int
    listen: str | None
    import_path: Path

    def federation(self, terms: Mapping[str, Any], parent: str) -> Federation:
        """The group's federation, from what `metisfl_learner.aggregator.terms` prints and the aggregator's group."""
        groups: list[dict[str, Any]] = [{"name": LEARNERS, "replicas": self.learners}] if self.learners else []
        if self.others:
            groups.append({"name": OTHERS, "external": True, "maxLearners": self.others})
        return parse_federation(
            {
                "apiVersion": f"{API_GROUP}/{API_VERSION}",
                "kind": KIND,
                "metadata": {"name": terms["federation"]},
                "spec": {
                    "learner": {"entrypoint": self.entrypoint, "parameters": terms["parameters"]},
                    "learnerGroups": groups,
                    "parent": {
                        "federation": terms["federation"],
                        "group": parent,
                        "ordinal": int(terms["learner"].rpartition("-")[2]),
                        "partition": terms["partition"],
                    },
                },
            }
        )


def run_site_group(site: SiteGroup, variables: Mapping[str, str], display: Display) -> Outcome:
    """Run until the federation has ended. `variables`: environment of the aggregator, see `metisfl.sites.environment`.

    Raises TermsError, SpecError, RunFolderError, DiskError and OSError.
    """
    state = Path(variables[LearnerVariable.STATE_DIR])
    folder = RunFolder(state / "group")
    terms = {**_terms(variables)}
    # Parameters of the site override those of the federation.
    terms["parameters"] = {**terms["parameters"], **json.loads(variables[LearnerVariable.PARAMETERS])}
    federation = site.federation(terms, variables[LearnerVariable.GROUP])
    uid = folder.prepare(federation, resume=(folder.root / MARKER).exists())
    aggregator = Launch(
        terms["learner"],
        (sys.executable, "-P", "-m", "metisfl_learner"),
        {
            **variables,
            LearnerVariable.ENTRYPOINT: ENTRYPOINT,
            LearnerVariable.ENDPOINT_FILE: str(folder.endpoints),
            LearnerVariable.API_TOKEN_FILE: str(folder.token),
            LearnerVariable.PARK_AFTER_STOP: "false",
        },
    )
    return run_federation(
        federation,
        folder,
        uid,
        HostSettings(variables, usable_processors(), [site.import_path], listen=site.listen),
        display,
        lambda record, path: None,
        Limits(startup=float(variables[LearnerVariable.CONNECT_DEADLINE_SECONDS])),
        lambda address: None,
        beside=[aggregator],
    )


def _terms(variables: Mapping[str, str]) -> Mapping[str, Any]:
    command: Sequence[str] = (sys.executable, "-P", "-m", "metisfl_learner.aggregator.terms")
    asked = subprocess.run(command, env=dict(variables), stdout=subprocess.PIPE, text=True, check=False)
    if asked.returncode:
        raise TermsError(asked.returncode)
    terms: Mapping[str, Any] = json.loads(asked.stdout)
    return terms
