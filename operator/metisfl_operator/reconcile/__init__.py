"""Reconciles a federation in level-based passes: observe, compute the desired objects, apply the difference, report.

Changes of a Federation, events of its child objects and a timer (`schedule.py`) all trigger the same function
(`reconciler.py`). One pass reads the objects that exist, builds those that should exist (`resources`), and applies the
differences with server-side apply. It then asks the controller for its state, and writes the status once. Only one pass
runs at a time for each federation, and no pass depends on having seen earlier events.

Between observing and reporting, a pass is the list of steps in `Reconciler._run_steps`. Each step takes an immutable
`Situation` and returns a new one. A feature, such as the start deadline or Kueue, is one step in its own module.

The operator does not use kopf's finalizers, timers or daemons. Kubernetes deletes child objects by their owner
references, even while the operator is down.

The operator writes a changed spec to the controller's ConfigMap. The controller compares the digest of its files every
two seconds and applies a change between two rounds, so that each round uses one spec. The kubelet needs up to a minute
to update the files in the pod. The controller reports which digest it has read, and the operator starts new learners
only when the controller has read the newest spec.

The ConfigMap holds only what differs from the defaults, so that a controller of an older release is not given fields
that it does not know. Fields that the trained model depends on cannot change. CEL rules enforce this, and the operator
enforces it on API servers without CEL.

For each aggregator of `learnerGroups[].aggregator`, the operator creates a Federation that it owns, and then reconciles
it like any other. Because this Federation has `spec.parent`, its controller's pod gets a second container, the
aggregator. The aggregator enrols at the parent with the bootstrap certificate of its group. The
operator announces the UID of that Federation to the parent, so a group that was deleted can enrol again. It also copies
the parent's round and end to the group's status, and the group's problems to the parent's (`reconcile/family.py`).

- `learnerGroups[].storage` gives each learner a claim. The operator creates the claim before the StatefulSet would, and
  makes the Federation its owner. It does not use `persistentVolumeClaimRetentionPolicy`, because Kubernetes before 1.27
  ignores or refuses that field. If a claim is deleted, the StatefulSet may create it again first, and the operator then
  takes it over (`reconcile/ownership.py`).
- If such a claim cannot be created, because the name is taken or a quota is exceeded, the operator does not change the
  StatefulSet. Otherwise, pods could write to a volume that belongs to something else.
- `VolumeUnavailable` is reported only after mounting has failed for ten seconds. When a kubelet starts many pods at
  once, its first attempt often times out, and the next one succeeds half a second later.

API servers accept the CEL validation rules of the CRD from Kubernetes 1.30 on (see `metisfl_driver.cluster.crd.crd`).
The chart therefore contains the CRD with and without rules, both generated from the same models, and
chooses one by the server's version. The operator checks every rule itself on all versions.

NetworkPolicies restrict incoming connections, because the operator knows who needs to connect. They do not
restrict the outgoing connections of learners, because only the site knows where its data is. If another policy
does, the operator adds what learners need to reach their controller.

The policies admit the operator by its pod labels, from any namespace. They cannot select its namespace, because
namespaces have a label with their name only since Kubernetes 1.21. The REST API also requires a token.

The operator has no state of its own. This is where it keeps what it needs, and why:

- The spec that was accepted last: the controller's ConfigMap. The controller reads it, and edits are compared with it.
- The partition plan, which assigns shares of the data to groups: an annotation of the volume's claim. The claim exists
  exactly as long as the models that were trained with that plan; the ConfigMap holds a copy.
- The Federation that uses a retained claim: the annotation `metisfl.dev/held-by`. A retained claim has no owner, so
  that garbage collection does not delete it (`retention.py`).
- The digest of the learners' code, their images, and whether an ended run continues: annotations of the controller's
  ConfigMap. They are written together with the spec that caused them.
- The fields that the spec sets: the annotation `metisfl.dev/spec-fields` of the controller's ConfigMap. After a
  rollback, the Federation no longer has them.
- The images and pod settings that the federation keeps through an upgrade: the annotation `metisfl.dev/pod-settings` of
  the controller's ConfigMap and, in case that is deleted, of its StatefulSet (`upgrades.py`).
- The UID from before a restore: the annotation `metisfl.dev/original-uid` of the objects that were taken over.
  Certificates, volumes and sites know the federation by it.
- The ID of the latest restore: the annotation `metisfl.dev/restore-id` of the controller's ConfigMap.
- The end of the learners' logs: the Secret `NAME--logs`. It is deleted with the Federation, and the role `view` cannot
  read it.
- The model key: a Secret that the user creates. The sites choose the key; the operator only checks that it exists, and
  mounts it in the learners' pods.
- Whether the federation uses a queue, and the nodes that Kueue has assigned: the annotation `metisfl.dev/placement` of
  the controller's ConfigMap (`metisfl_operator.reconcile.kueue`).
- `.status`: the Federation. Each pass rebuilds it from what it observes. `start_deadline.py`, `upgrades.py` and
  `lost_state.py` read it.
"""
