"""Decides when a federation gets a new edition: if its code or a learner's image has changed, or if an edit continues
it after its end.

The decision is stored in annotations of the controller's ConfigMap, in the same write as the spec that caused it. So it
is made once, and only for an edit that this operator has seen, never because the operator was upgraded.

An edition consists of the digest of the learners' code, the number of changes of their images, and the time at which
the run was last told to continue. The controller ignores an end of the run from before that time. All three are
annotations of the pods.

While a pod of another edition exists, the operator scales all StatefulSets to zero. It does not use a rolling update,
because old and new learners could then train in the same round.
"""

import json
from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime

from metisfl.federation.continuation import continues
from metisfl.spec import API_GROUP
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile.ending import Ending, without_ending
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.configmap import accepted_federation
from metisfl_operator.resources.edition import (
    CONTINUE_ANNOTATION,
    IMAGE_CHANGES_ANNOTATION,
    RESTORE_ANNOTATION,
    SOURCE_ANNOTATION,
    Edition,
    Rollout,
)
from metisfl_operator.resources.metadata import Manifest
from metisfl_operator.resources.source import SourceConfigMap, origin_of

_PINNED = f"{API_GROUP}/source"
_IMAGES = f"{API_GROUP}/learner-images"
_RETRY = f"{API_GROUP}/retry-requested-at"
_EDITED = f"{API_GROUP}/termination-edited"
"""The annotation that records that `spec.termination` has been edited.

It stays set, because a controller may reach its old limit before the kubelet has given it the new one.
"""


def choose_edition(kube: Kube, situation: Situation) -> Situation:
    """Decide the pods' edition, and forget what was reported about an earlier one. Raises KubeError."""
    rollout = _rollout(kube, situation)
    situation = replace(situation, rollout=rollout)
    if rollout.blocks_pods or rollout.continuing:
        situation = replace(situation, observed=situation.observed.without_controller())
    if rollout.continuing and situation.loss is None:
        situation = replace(situation, previous=without_ending(situation.previous))
    return situation


def was_continued(situation: Situation) -> bool:
    """Return whether the run has ever been continued after its end."""
    return CONTINUE_ANNOTATION in _annotations(situation.configuration)


def _rollout(kube: Kube, situation: Situation) -> Rollout:
    """Decide which edition the pods should have, and whether they must wait for older pods."""
    spec = situation.federation.spec
    observed = situation.observed
    now = situation.now
    stored = _annotations(situation.configuration)
    accepted_termination = (accepted_federation(situation.configuration) or situation.federation).spec.termination
    termination_edited = _EDITED in stored or accepted_termination != spec.termination
    retried = is_retried(situation)

    # The annotation holds a Unix time. An ending before that time has been continued, and no longer counts.
    continue_before = int(stored[CONTINUE_ANNOTATION]) if stored.get(CONTINUE_ANNOTATION, "").isdecimal() else None
    ending = Ending.of(observed.document, situation.previous)
    if ending is not None and ending.is_before(continue_before):
        ending = None

    # Decide whether the run continues now, and which code it uses.
    images = _learner_images(situation)
    image_changes = _image_changes(stored)
    parent_ending = Ending.of(None, observed.parent) if observed.parent else None
    if spec.parent is not None:
        # The parent chooses the code. New code is also another try for a group that has failed by itself.
        source = _source(kube, situation, frozen=parent_ending is not None and not retried)
        image_changes = _image_changes(_annotations(situation.manifest))
        has_new_code = source is not None and source.name != stored.get(_PINNED)
        has_new_images = image_changes != _image_changes(stored)
        continues_now = retried or (ending is not None and (has_new_code or has_new_images))
    else:
        if ending is None:
            continues_now = False
        elif ending.complete:
            continues_now = termination_edited and continues(
                ending.reason, ending.rounds, accepted_termination, spec.termination
            )
        else:
            continues_now = retried
        source = _source(kube, situation, frozen=ending is not None and not continues_now, fresh=continues_now)
        # After the end, no learners run, and a continuation replaces all pods anyway.
        if ending is None and _has_changed(images, json.loads(stored.get(_IMAGES, "{}"))):
            image_changes += 1

    if continues_now:
        ending_times = [run_end.next_second for run_end in (ending, parent_ending) if run_end]
        if spec.parent:  # A group may end at any moment after its parent, so it continues in any case.
            ending_times.append(int(now.timestamp()))
        continue_before = max(*ending_times, continue_before or 0)

    edition = Edition(source, continue_before, image_changes, stored.get(RESTORE_ANNOTATION))
    annotations = {
        _PINNED: source.name if source else None,
        _IMAGES: json.dumps(images, sort_keys=True),
        IMAGE_CHANGES_ANNOTATION: edition.annotations.get(IMAGE_CHANGES_ANNOTATION),
        _RETRY: spec.retry_requested_at,
        _EDITED: "true" if termination_edited else None,
        CONTINUE_ANNOTATION: edition.annotations.get(CONTINUE_ANNOTATION),
    }
    has_other_continuation = _any_differs(observed.pods, edition, CONTINUE_ANNOTATION, now)
    all_pods = [*observed.pods, *observed.pods_below]
    has_other_code = any(
        _any_differs(all_pods, edition, key, now) for key in (SOURCE_ANNOTATION, IMAGE_CHANGES_ANNOTATION)
    )
    is_still_continuing = has_other_continuation and continue_before is not None and ending is None
    return Rollout(
        edition=edition,
        annotations={key: value for key, value in annotations.items() if value is not None},
        blocks_pods=has_other_continuation or has_other_code,
        continuing=continues_now or is_still_continuing,
    )


def is_retried(situation: Situation) -> bool:
    """Whether `retryRequestedAt` has changed since the controller's ConfigMap was written."""
    seen = _annotations(situation.configuration).get(_RETRY)
    return situation.configuration is not None and situation.federation.spec.retry_requested_at not in (None, seen)


def _source(kube: Kube, situation: Situation, *, frozen: bool, fresh: bool = False) -> SourceConfigMap | None:
    """Return the ConfigMap with the learners' code, or None if there is none.

    With `frozen`, the code that is already in use is returned, because a run that has ended keeps its code. With
    `fresh`, the user's ConfigMap is read from the API server instead of the cache.
    """
    owner = situation.owner
    stored = _annotations(situation.configuration)
    reference = situation.federation.spec.learner.source_ref
    pinned = kube.peek("ConfigMap", owner.namespace, stored[_PINNED]) if _PINNED in stored else None
    if frozen:
        return SourceConfigMap.of(owner, pinned) if pinned else None
    if reference is None:
        return None

    read = kube.get if fresh or pinned is None else kube.peek
    config_map = read("ConfigMap", owner.namespace, reference.name)
    if config_map is None and pinned is not None and origin_of(pinned) == reference.name:
        config_map = pinned
    return SourceConfigMap.of(owner, config_map) if config_map else None


def _learner_images(situation: Situation) -> dict[str, str]:
    """Return the image of each group that has pods, also behind an aggregator."""
    default = situation.upgrade.pods.learner_image if situation.upgrade else ""
    groups = situation.federation.spec.learner_groups
    return {group.name: group.image or default for group in groups if not group.external}


def _has_changed(images: dict[str, str], earlier: dict[str, str]) -> bool:
    """Return whether a group has another image than before. Adding or removing a group changes nobody's code."""
    return any(images[group] != earlier[group] for group in images.keys() & earlier.keys())


def _image_changes(annotations: dict[str, str]) -> int:
    return int(annotations.get(IMAGE_CHANGES_ANNOTATION, 0))


def _any_differs(pods: Iterable[Manifest], edition: Edition, key: str, now: datetime) -> bool:
    """Return whether a pod has another value of this annotation than the edition."""
    wanted = edition.annotations.get(key)
    return any(_annotations(pod).get(key) != wanted for pod in pods if not _is_overdue(pod, now))


def _is_overdue(pod: Manifest, now: datetime) -> bool:
    """Return whether a pod should have ended by now. Its node may never report again, so nothing waits for it."""
    deadline = pod["metadata"].get("deletionTimestamp")
    return deadline is not None and now > datetime.fromisoformat(deadline)


def _annotations(manifest: Manifest | None) -> dict[str, str]:
    return dict(manifest["metadata"].get("annotations", {})) if manifest else {}
