"""Writes a status, even if the API server refuses a part of it."""

import re

from metisfl.spec.status import FederationStatus
from metisfl_operator.api_server.kube import Kube, KubeError
from metisfl_operator.reconcile.status import status_manifest
from metisfl_operator.resources.metadata import Owner


def write_status(kube: Kube, owner: Owner, status: FederationStatus) -> str:
    """Write `status`, and leave out the parts that the server refuses.

    Users must learn about a failed run even if another part of the status is invalid. Returns the server's message
    about the parts that were left out, or an empty string if all were written. Raises KubeError.
    """
    manifest = status_manifest(owner, status)
    try:
        kube.merge_status(manifest)
    except KubeError as error:
        # The parts of the status with an invalid field, such as `metrics` for status.metrics[0].value.
        refused = {match[1] for field in error.fields if (match := re.match(r"status\.(\w+)", field))}
        if not refused or "conditions" in refused:
            raise
        removals = dict.fromkeys(refused)  # In a merge patch, None removes a field.
        kube.merge_status({**manifest, "status": {**manifest["status"], **removals}})
        return str(error)
    return ""
