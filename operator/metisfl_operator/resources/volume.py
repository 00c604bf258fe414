"""Specs of volume claims, and the claims that pods mount."""

from metisfl.spec import API_GROUP
from metisfl.spec.fields import quantity_bytes
from metisfl_operator.resources.metadata import Manifest

_SCALES = ((1024, ("", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei")), (1000, ("", "k", "M", "G", "T", "P", "E")))


CLASS_ANNOTATION = f"{API_GROUP}/storage-class"
"""On a claim: the storage class in the spec when it was created; empty for the cluster's default."""


def class_annotation(storage_class: str | None) -> dict[str, str]:
    return {CLASS_ANNOTATION: storage_class or ""}


def claim_spec(size: str, storage_class: str | None) -> Manifest:
    """Spec of a PersistentVolumeClaim that one pod at a time can mount."""
    spec: Manifest = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": canonical(size)}}}
    return spec if storage_class is None else {**spec, "storageClassName": storage_class}


def canonical(size: str) -> str:
    """A quantity of bytes as the API server writes it, so that it equals the value in the existing object."""
    number = quantity_bytes(size)
    for base, units in _SCALES:
        power = 0
        while number and number % base == 0 and power + 1 < len(units):
            number = number // base
            power = power + 1
        if power:
            return f"{number}{units[power]}"
    return str(number)


def fit_claim(claim: Manifest, current: Manifest) -> Manifest:
    """The claim in a form that can be applied to the existing one: it never shrinks or changes its class."""
    existing_spec = current["spec"]
    sizes = [spec["resources"]["requests"]["storage"] for spec in (existing_spec, claim["spec"])]
    larger_size = max(sizes, key=quantity_bytes)
    fitted_spec = claim_spec(larger_size, existing_spec.get("storageClassName"))
    fitted_claim = {**claim, "spec": {**fitted_spec, "resources": {"requests": {"storage": larger_size}}}}

    original_class = current.get("metadata", {}).get("annotations", {}).get(CLASS_ANNOTATION)
    if original_class is not None:
        meta = claim["metadata"]
        fitted_claim["metadata"] = {**meta, "annotations": {**meta["annotations"], CLASS_ANNOTATION: original_class}}
    return fitted_claim


def has_volume(claim: Manifest) -> bool:
    return bool(claim["spec"].get("volumeName"))


def with_templates_of(workload: Manifest, current: Manifest) -> Manifest:
    """Return the StatefulSet with the claim templates of the existing one, because Kubernetes does not let them change.

    The old templates do no harm, because the operator creates the claims itself before the StatefulSet would.
    """
    existing_specs = {
        existing_template["metadata"]["name"]: existing_template["spec"]
        for existing_template in current["spec"].get("volumeClaimTemplates", ())
    }
    wanted_templates = workload["spec"].get("volumeClaimTemplates", ())
    if not existing_specs or not wanted_templates:
        return workload
    fields = ("accessModes", "resources", "storageClassName")
    templates = []
    for template in wanted_templates:
        existing_spec = existing_specs[template["metadata"]["name"]]
        templates.append({**template, "spec": {key: value for key, value in existing_spec.items() if key in fields}})
    return {**workload, "spec": {**workload["spec"], "volumeClaimTemplates": templates}}


def gains_templates(workload: Manifest, current: Manifest) -> bool:
    """Whether a StatefulSet has to be created again, because claim templates cannot be added to the existing one."""
    return bool(workload["spec"].get("volumeClaimTemplates")) and not current["spec"].get("volumeClaimTemplates")


def mounted_secrets(workload: Manifest) -> set[str]:
    """Names of the Secrets that the pods of a StatefulSet mount; empty if it has no pods."""
    if not workload["spec"].get("replicas", 0):
        return set()
    volumes = workload["spec"]["template"]["spec"].get("volumes", ())
    sources = [source for volume in volumes for source in volume.get("projected", {}).get("sources", ())]
    mounted_directly = {
        volume["secret"]["secretName"] for volume in volumes if "secretName" in volume.get("secret", {})
    }
    projected = {source["secret"]["name"] for source in sources if "secret" in source}
    return mounted_directly | projected


def mounted_claims(workload: Manifest) -> set[str]:
    """Names of the claims that the pods of a StatefulSet mount, by template or by name; empty if it has no pods."""
    spec = workload.get("spec", {})
    replicas = spec.get("replicas", 0)
    if not replicas:
        return set()
    volumes = spec["template"]["spec"].get("volumes", ())
    named = {volume["persistentVolumeClaim"]["claimName"] for volume in volumes if "persistentVolumeClaim" in volume}
    templates = [template["metadata"]["name"] for template in spec.get("volumeClaimTemplates", ())]
    return named | {
        claim_of(template, workload["metadata"]["name"], ordinal)
        for template in templates
        for ordinal in range(replicas)
    }


def claim_of(template: str, workload: str, ordinal: int) -> str:
    """The name that a StatefulSet expects for the claim of one of its pods."""
    return f"{template}-{workload}-{ordinal}"
