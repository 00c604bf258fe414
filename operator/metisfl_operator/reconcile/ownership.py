"""Takes over objects that have no owner but are provably a federation's, and explains why it refuses the others."""

import logging
from dataclasses import replace
from uuid import uuid4

from metisfl.federation.default_masks import with_default_masks
from metisfl.federation.names import RESTORED_ANNOTATION
from metisfl.spec import KIND, Federation
from metisfl.spec.checks import immutable_changes
from metisfl_operator import names
from metisfl_operator.api_server.kinds import OWNED_KINDS
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile.observe import owned_by
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources.claim import HOLDER_ANNOTATION, has_holder, holder
from metisfl_operator.resources.configmap import accepted_contributors, accepted_federation
from metisfl_operator.resources.edition import RESTORE_ANNOTATION
from metisfl_operator.resources.metadata import Manifest, Owner

log = logging.getLogger(__name__)

_CLAIM = "PersistentVolumeClaim"
_LOST_BY_DELETING = {
    _CLAIM: "deleting it destroys the data on its volume",
    "Secret": "deleting it destroys its keys, and bundles that were made with them stop working",
    KIND: "deleting it destroys its models",
}


def take_over(kube: Kube, owner: Owner, federation: Federation) -> Problem | None:
    """Make the federation the owner of its objects after a restore from a backup, or `kubectl delete --cascade=orphan`.

    The controller's ConfigMap is the proof that they are this federation's: the operator wrote it for a Federation of
    this name with the same fixed fields, and it has no owner. Returns a problem if there are such objects without that
    proof. Nothing must be created then, because a backup tool does not replace objects that exist. Raises KubeError.
    """
    name = names.controller_name(owner.name)
    configuration = kube.peek("ConfigMap", owner.namespace, name)
    if configuration is not None and owned_by(configuration, owner):
        return None

    # Check the proof.
    configuration = kube.get("ConfigMap", owner.namespace, name)
    earlier = accepted_federation(configuration) if configuration and _is_left_behind(configuration, owner) else None
    if earlier is None or earlier.metadata.name != owner.name or earlier.metadata.uid is None:
        return _incomplete_restore(kube, owner, federation)
    # Only a study with external sites can have got its masks by default.
    has_sites = any(group.external for group in federation.spec.training_groups)
    as_earlier = with_default_masks(federation, accepted_contributors(earlier)) if has_sites else federation
    if changes := immutable_changes(earlier, as_earlier):
        words = (
            f"is left from a federation of this name with another spec ({'; '.join(changes)}); to take over its "
            "volumes and certificates, create this federation again with that spec, or else choose another name"
        )
        return Problem(Reason.NAME_CONFLICT, f"ConfigMap {name}", words)

    note_restore(kube, owner, federation)
    selector = f"{names.LABEL_FEDERATION}={owner.name}"
    listed = [{**item, "kind": kind} for kind in OWNED_KINDS for item in kube.search(kind, owner.namespace, selector)]
    left_behind = [manifest for manifest in listed if _is_left_behind(manifest, owner)]
    # The controller's ConfigMap is taken over last. If this pass is interrupted, the next one then still finds it
    # without an owner, and completes the work.
    left_behind.sort(key=lambda item: (item["kind"], item["metadata"]["name"]) == ("ConfigMap", name))
    for manifest in left_behind:
        _own(kube, owner, manifest, earlier.metadata.uid)
    log.info("%s/%s: took over %d objects without an owner", owner.namespace, owner.name, len(left_behind))
    return None


def note_restore(kube: Kube, owner: Owner, federation: Federation) -> None:
    """Give a restore an ID for the controller, which cannot tell a snapshot from its own volume. Raises KubeError.

    The ID replaces the controller's pod, so it is left out if there are neither sites to admit nor a budget to report.
    """
    spec = federation.spec
    if spec.differential_privacy is None and not any(group.external for group in spec.learner_groups):
        return
    name = names.controller_name(owner.name)
    meta = {"name": name, "namespace": owner.namespace, "annotations": {RESTORE_ANNOTATION: str(uuid4())}}
    kube.overwrite({"kind": "ConfigMap", "metadata": meta})


def with_identity(kube: Kube, owner: Owner) -> Owner:
    """Return the owner with `original_uid` set to its UID before a restore; unchanged if it was never restored."""
    selector = f"{names.LABEL_FEDERATION}={owner.name}"
    for kind in ("ConfigMap", _CLAIM, "Secret"):
        for manifest in kube.list(kind, owner.namespace, labels=selector):
            original_uid = manifest["metadata"].get("annotations", {}).get(RESTORED_ANNOTATION)
            if original_uid and owned_by(manifest, owner):
                return replace(owner, original_uid=original_uid)
    return owner


def made_by_statefulset(found: Manifest, wanted: Manifest, owner: Owner) -> bool:
    """Whether a learner's claim was deleted, and its StatefulSet created it again before the operator did.

    Such a claim has no owner, has the labels of the StatefulSet's selector, and is not older than the Federation.
    """
    meta = found["metadata"]
    group = wanted["metadata"].get("labels", {}).get(names.LABEL_GROUP)
    labels = meta.get("labels", {})
    return (
        wanted["kind"] == _CLAIM
        and group is not None
        and not meta.get("ownerReferences")
        and names.selector_labels(owner.name, names.LEARNER, group).items() <= labels.items()
        # With this label, it was the operator's, and a user has removed the owner in order to keep it.
        and names.LABEL_MANAGED_BY not in labels
        and meta["creationTimestamp"] >= owner.created
    )


def conflict(kind: str, found: Manifest, owner: Owner) -> Problem:
    """The problem with an object that has a name which the federation needs, and does not belong to it."""
    name = found["metadata"]["name"]
    references = found["metadata"].get("ownerReferences", [])
    was_owned = any(reference.get("kind") == KIND and reference.get("name") == owner.name for reference in references)
    is_kept = _is_kept_for_name(found, owner)
    if was_owned or (is_kept and "deletionTimestamp" in found["metadata"]):
        words = "still exists from a deleted federation of this name; waiting until it is gone"
        return Problem(Reason.WAITING_FOR_CLEANUP, f"{kind} {name}", words)
    if is_kept:
        words = (
            "was kept from a deleted federation of this name. To continue from its models, create this federation "
            f"again with controller.storage.existingClaim: {name}. To destroy them and train from the beginning, run "
            f"`kubectl delete pvc {name} -n {owner.namespace}`"
        )
        return Problem(Reason.NAME_CONFLICT, f"{kind} {name}", words)
    advice = "choose another metadata.name"
    if kind == _CLAIM and name == names.controller_name(owner.name):
        advice += ", or continue from it with controller.storage.existingClaim"
    deletion_warning = _LOST_BY_DELETING.get(kind, "deleting it breaks whatever uses it")
    words = f"exists and does not belong to this federation; {advice}; {deletion_warning}"
    return Problem(Reason.NAME_CONFLICT, f"{kind} {name}", words)


def _is_left_behind(found: Manifest, owner: Owner) -> bool:
    """Whether an object was made for a federation of this name, and has no owner."""
    meta = found["metadata"]
    labels = meta.get("labels", {})
    # A claim that a StatefulSet has made and the Secret with logs have no label managed-by.
    is_learner_data = labels.get(names.LABEL_COMPONENT) == names.LEARNER and (
        found["kind"] == _CLAIM or meta["name"] == names.logs_secret(owner.name)
    )
    is_ours = labels.get(names.LABEL_MANAGED_BY) == names.FIELD_MANAGER or is_learner_data
    is_unowned = not meta.get("ownerReferences") and "deletionTimestamp" not in meta
    return is_ours and is_unowned and labels.get(names.LABEL_FEDERATION) == owner.name


def _incomplete_restore(kube: Kube, owner: Owner, federation: Federation) -> Problem | None:
    """Return a problem if the root certificate or the controller's claim was kept or restored without the controller's
    ConfigMap.

    That ConfigMap is needed to prove that they belong to this federation.
    """
    controller = names.controller_name(owner.name)
    needed = []
    if federation.spec.controller.storage.existing_claim is None:
        needed.append((_CLAIM, controller))
    if federation.spec.security.tls.enabled:
        needed.append(("Secret", names.root_secret(owner.name)))
    for kind, name in needed:
        existing = kube.get(kind, owner.namespace, name)
        if existing and _is_left_behind(existing, owner) and not has_holder(existing, owner):
            problem = conflict(kind, existing, owner)
            hint = f"If it is from a backup, restore ConfigMap {controller} too, and both are taken over"
            return replace(problem, words=f"{problem.words}. {hint}")
    return None


def _is_retained(found: Manifest) -> bool:
    return HOLDER_ANNOTATION in found["metadata"].get("annotations", {})


def _is_kept_for_name(found: Manifest, owner: Owner) -> bool:
    """Whether an object is a retained claim that a federation of this name was the last to use."""
    return bool(found["metadata"].get("annotations", {}).get(HOLDER_ANNOTATION, "").startswith(f"{owner.name}/"))


def _own(kube: Kube, owner: Owner, found: Manifest, original_uid: str) -> None:
    """Make the federation the owner or holder of an object. Raises KubeError, also if it has changed meanwhile."""
    meta = {key: found["metadata"][key] for key in ("name", "namespace", "resourceVersion")}
    if not _is_retained(found):
        meta |= {"ownerReferences": [owner.reference()], "annotations": {RESTORED_ANNOTATION: original_uid}}
    elif _is_kept_for_name(found, owner):
        meta["annotations"] = {HOLDER_ANNOTATION: holder(owner)}
    else:
        return  # Another federation continues from it.
    kube.overwrite({"kind": found["kind"], "metadata": meta})
