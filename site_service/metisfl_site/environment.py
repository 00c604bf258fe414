"""Creates the environment of a learner process at a site from a bundle."""

import ipaddress
import json
import os
import re
import socket
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from metisfl.host import locks
from metisfl.host.files import write_private
from metisfl.host.search_path import python_path
from metisfl.sites.outcome import OUTCOME_FILE
from metisfl.tls.pem import CA_FILE, CERTIFICATE_FILE, KEY_FILE, SERVER_NAME_FILE
from metisfl.variables import LearnerVariable, inherited
from metisfl_driver.bundle import OF_SITE_AGGREGATOR, Bundle

# METISFL_* variables of the parent process that also apply to a learner at a site.
_KEPT = (
    LearnerVariable.LOG_LEVEL,
    LearnerVariable.LOG_FORMAT,
    LearnerVariable.PARK_AFTER_STOP,
    LearnerVariable.SHARE_ERRORS,
    LearnerVariable.ALLOW_PLAIN_UPDATES,
    LearnerVariable.ALLOW_METRIC_DETAILS,
    LearnerVariable.ALLOW_MODEL_STATISTICS,
    LearnerVariable.ALLOW_SIMILAR_ROWS,
    LearnerVariable.ACCEPT,
    LearnerVariable.SHARE_METRICS,
    LearnerVariable.SHARE_SUMS,
    LearnerVariable.IDENTITY,
    LearnerVariable.PEERS,
    LearnerVariable.MODEL_KEY_FILE,
    LearnerVariable.POLICY,
    LearnerVariable.BUDGET_DIR,
    LearnerVariable.DIVIDE_ROWS,
    LearnerVariable.FIXED_SEEDS,
    LearnerVariable.SPLIT_KEY,
    LearnerVariable.TERMINATION_LOG,
    LearnerVariable.OUTPUT_DIR,
)


class SiteError(Exception):
    """The learner cannot be started. The message says what to do."""


@dataclass(frozen=True)
class SiteEnvironment:
    """Settings of the site. `import_path`: folder with its code."""

    entrypoint: str
    parameters: Mapping[str, str]
    state_dir: Path
    ordinal: int | None
    patience: float
    import_path: Path


def environment(bundle: Bundle, site: SiteEnvironment, around: Mapping[str, str]) -> dict[str, str]:
    """The learner's environment variables. Certificates are written to the state folder, which this process locks.

    Raises SiteError if the folder cannot be used, or if another learner uses it.
    """
    try:
        site.state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        _lock(site.state_dir)
        (site.state_dir / OUTCOME_FILE).unlink(missing_ok=True)
        variables = {
            LearnerVariable.CONTROLLER: bundle.spec.endpoint,
            LearnerVariable.ENTRYPOINT: site.entrypoint,
            LearnerVariable.GROUP: bundle.spec.group,
            LearnerVariable.PARAMETERS: json.dumps(dict(site.parameters)),
            LearnerVariable.STATE_DIR: str(site.state_dir),
            LearnerVariable.OUTCOME_FILE: str(site.state_dir / OUTCOME_FILE),
            LearnerVariable.CONNECT_DEADLINE_SECONDS: f"{site.patience:g}",
            "PYTHONPATH": python_path([site.import_path], around.get("PYTHONPATH"), site.entrypoint),
            "PYTHONUNBUFFERED": "1",
            **_tls(bundle, site.state_dir / "bundle"),
        }
    except OSError as error:
        raise SiteError(f"{site.state_dir} cannot be used: {error.strerror or error}; see --state-dir") from error
    ordinal = site.ordinal
    if ordinal is None and bundle.spec.tls is None:
        # The pod belongs to the site's own cluster.
        ordinal = _ordinal_of_pod(around.get(LearnerVariable.POD_NAME, ""))
    if ordinal is not None:
        variables[LearnerVariable.ORDINAL] = str(ordinal)
    if is_of_own_aggregator(bundle):
        variables[LearnerVariable.BEHIND_AGGREGATOR] = "true"
    return inherited(around, _KEPT) | variables


def is_of_own_aggregator(bundle: Bundle) -> bool:
    """Return whether the bundle leads to an aggregator of this site, which applies the site's floors.

    A coordinator could give its own bundle the same name, so the address must also be one of a private network.
    """
    if bundle.metadata.name != OF_SITE_AGGREGATOR:
        return False
    host = bundle.spec.endpoint.rpartition(":")[0].strip("[]")
    try:
        addresses = [address[0] for *_, address in socket.getaddrinfo(host, None)]
    except OSError, UnicodeError:
        return False
    return all(ipaddress.ip_address(address).is_private for address in addresses)


def _lock(folder: Path) -> None:
    """Lock the state folder. The learner inherits the lock when it replaces this process."""
    descriptor = locks.open_locked(folder / "lock")
    if descriptor is None:
        raise SiteError(f"another learner uses {folder}: give each its own --state-dir")
    os.set_inheritable(descriptor, True)


def _tls(bundle: Bundle, folder: Path) -> dict[str, str]:
    """Write the bundle's certificates into `folder`, and return the variable that names it. Without TLS, do nothing."""
    tls = bundle.spec.tls
    if tls is None:
        return {}
    folder.mkdir(mode=0o700, exist_ok=True)
    files = {
        CA_FILE: tls.ca,
        CERTIFICATE_FILE: tls.certificate,
        KEY_FILE: tls.key,
        SERVER_NAME_FILE: f"{tls.server_name}\n",
    }
    for name, text in files.items():
        write_private(folder / name, text.encode())
    return {LearnerVariable.TLS_DIR: str(folder)}


def _ordinal_of_pod(name: str) -> int:
    """The number at the end of a StatefulSet pod's name; 0 outside of a pod."""
    match = re.search(r"-([0-9]+)$", name)
    return int(match[1]) if match else 0
