"""Transfers the fields of a spec from kubectl to this project's field manager.

A server-side apply only removes the fields that no other manager owns. If kubectl has created a Federation, a learner
group that is missing from a submitted file would therefore continue to train.
"""

import copy

from metisfl_driver.cluster.access import FIELD_MANAGER, Json

_FILE_MANAGERS = ("kubectl-client-side-apply", "kubectl", "kubectl-create", "kubectl-replace")
"""The managers of the kubectl commands that send a whole file. Single edits, such as a suspension, have other ones."""

_SPEC = "f:spec"
_SECURITY = "f:security"


def taken_over(resource: Json) -> list[Json] | None:
    """Return the `managedFields` of an object after the transfer, or None if kubectl owns nothing of its spec."""
    entries: list[Json] = copy.deepcopy(resource["metadata"].get("managedFields", []))
    from_files = [entry for entry in entries if entry["manager"] in _FILE_MANAGERS and _SPEC in entry["fieldsV1"]]
    if not from_files:
        return None

    own = next((entry for entry in entries if entry["manager"] == FIELD_MANAGER), None)
    if own is None:
        own = {**from_files[0], "manager": FIELD_MANAGER, "operation": "Apply", "fieldsV1": {}}
        entries.append(own)
    for entry in from_files:
        spec_fields = entry["fieldsV1"].pop(_SPEC)
        # A file that lacks this section must not let revoked learners enrol again.
        if _SECURITY in spec_fields:
            entry["fieldsV1"][_SPEC] = {_SECURITY: spec_fields.pop(_SECURITY)}
        _add_fields(own["fieldsV1"], {_SPEC: spec_fields})
    return entries


def _add_fields(target: Json, fields: Json) -> None:
    """Add one set of fields to another. In the format FieldsV1, such a set is a tree of objects."""
    for name, children in fields.items():
        _add_fields(target.setdefault(name, {}), children)
