"""Lets federations wait in a queue of Kueue (https://kueue.sigs.k8s.io).

The operator owns one Workload for each labelled federation, and does what Kueue's job framework does for a Job. It
needs no webhook, and never writes to the user's spec.

- `pod_sets`: the pods that a federation asks quota for.
- `workload`: the Workload, and what its status means.
- `placement`: puts the nodes of the assigned flavours into StatefulSets, and passes them on to groups.
- `admission`: the step of a pass that reads and writes the Workload, and decides whether pods may run.
- `blocked`: takes the place of that step while the spec cannot be applied.
- `stopping`: stops pods, and confirms that they are gone.

One rule keeps pods within their quota: a Workload is released, finished, replaced or deleted only after the API server
has confirmed that the pods are gone and that nothing is about to create them.
"""
