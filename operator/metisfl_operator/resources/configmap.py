"""The ConfigMap that the controller reads: the Federation, the partition plan, and who reads which data."""

import json

from metisfl.api.configuration import configuration_digest
from metisfl.federation.configuration import OPERATOR_FIELDS, SOURCES_FILE
from metisfl.federation.sources import Sources, SourcesFile
from metisfl.spec import Federation, parse_federation
from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, metadata


def controller_config(federation: Federation, owner: Owner) -> dict[str, str]:
    """The Federation for the controller, as JSON text with a stable order. The plan is a separate file."""
    # `retain: false` is stored in every Federation of release 0.10.0, whose ConfigMap an upgrade should not change.
    controller = federation.spec.controller
    storage = controller.storage.model_copy(update={"retain": controller.storage.retain or None})
    spec = federation.spec.model_copy(update={"controller": controller.model_copy(update={"storage": storage})})
    document = {
        "apiVersion": federation.api_version,
        "kind": federation.kind,
        "metadata": {"name": owner.name, "namespace": owner.namespace, "uid": owner.identity},
        # Without default values, so that a controller of an older release does not have to know fields that nobody has
        # set.
        "spec": spec.without_type_none().model_dump(
            mode="json", by_alias=True, exclude_none=True, exclude_defaults=True, exclude=OPERATOR_FIELDS
        ),
    }
    return {names.CONFIG_FILE: _text(document)}


def config_map(
    owner: Owner, config: dict[str, str], sources: Sources, annotations: dict[str, str] | None = None
) -> Manifest:
    meta = metadata(owner, names.controller_name(owner.name), names.labels(owner.name, names.CONTROLLER))
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {**meta, "annotations": annotations} if annotations else meta,
        "data": {**config, names.PLAN_FILE: _text(sources.plan.for_controller()), SOURCES_FILE: sources.text()},
    }


def accepted_federation(found: Manifest | None) -> Federation | None:
    """The Federation in an existing ConfigMap; None if there is none that can be read."""
    text = (found or {}).get("data", {}).get(names.CONFIG_FILE)
    try:
        accepted = parse_federation(json.loads(text or ""))
    except ValueError:
        return None
    # Only the ConfigMaps of release 0.10.0 omit `minTexts`, whose default was 1.
    table = accepted.spec.table and accepted.spec.table.with_default_min_texts(1)
    return accepted.model_copy(update={"spec": accepted.spec.model_copy(update={"table": table})})


def accepted_contributors(accepted: Federation) -> int | None:
    """Return the `minContributors` in a controller's ConfigMap; None if it has no masks.

    `spec.privacy` is fixed, so these masks are the default ones if the Federation itself has none.
    """
    masks = accepted.spec.secure_aggregation
    return masks.min_contributors if masks and accepted.spec.scheme.facts.masked else None


def stored_sources(found: Manifest | None) -> SourcesFile | None:
    """The plan and the mounts in an existing ConfigMap; None if it has none that can be read."""
    try:
        return SourcesFile.model_validate_json((found or {}).get("data", {}).get(SOURCES_FILE, ""))
    except ValueError:
        return None


def digest_of(configuration: Manifest) -> str:
    """The digest that a controller reports once it has read this ConfigMap."""
    data = configuration["data"]
    return configuration_digest(data[names.CONFIG_FILE], data[names.PLAN_FILE], data[SOURCES_FILE])


def _text(document: object) -> str:
    return json.dumps(document, indent=2, sort_keys=True) + "\n"
