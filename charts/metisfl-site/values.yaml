# hack/chart-readme copies the comment above each value to README.md. Unknown values are rejected by values.schema.json.

bundle:
  # Content of the file that `metisfl bundle` wrote. Set it with `--set-file bundle.content=bundle.yaml`.
  content: ""
  # Name of a Secret that contains the bundle under the key `bundle.yaml`. Use this instead of `bundle.content`.
  existingSecret: ""

site:
  # Instead of a bundle: the name of a site that takes [offers](../../docs/operations/offers.md) of many studies.
  name: ""
  # The `spec` of its `site.yaml`, with `inbox`, `coordinator` and `datasets`.
  spec: {}

# For federations whose models are encrypted: name of a Secret that contains the file of `metisfl key new` under the key
# `key`.
modelKeySecret: ""

# Number of learners at this site. All sites of a group together can have at most the group's `maxLearners`.
replicas: 1

aggregator:
  # Send one update for all learners of a pod. The default image supports this. Build images for other frameworks with
  # the extra `controller`, as in `--build-arg FRAMEWORK="keras controller"`.
  enabled: false
  # Number of learners in each pod. `resources` are for all of them.
  learners: 2

# Python class of your learner, as `module:Class`. By default, the entrypoint that the federation sets.
entrypoint: ""
# Parameters for the learners of this site, such as `{data: /data/train.parquet}`. They override the federation's.
# Only the site may set `data`.
parameters: {}
# Name of a ConfigMap whose keys are Python files, for code that the image does not contain.
sourceConfigMap: ""

image:
  # Where the image `metisfl-learner` is, such as `registry.example/team`. Its tag is the chart's version. If empty, the
  # chart uses the image that `make images` loads into a local cluster.
  registry: ""
  # Full name of the learner image, or of your own image based on it. It takes precedence over `registry`.
  name: ""
  # Pull policy: `Always`, `IfNotPresent` or `Never`.
  pullPolicy: IfNotPresent
  # Secrets for pulling the image, as `[{name: …}]`, in the release's namespace.
  pullSecrets: []

proxy:
  # URL of the HTTP proxy for outgoing connections, such as `http://proxy:3128`. It must support the CONNECT method.
  https: ""
  # Comma-separated host names and addresses that are reached without the proxy.
  exceptions: ""

# How long a learner tries to reach the controller, in seconds, before it exits and is restarted.
patienceSeconds: 86400

# Also take part if the coordinator can read this site's updates, or its sums for analyses. They can reveal single
# examples. By default, they need masks, encryption or the learner's differential privacy.
allowPlainUpdates: false

# Send histograms of this site's scores, and the counts behind precision and recall, without masks. They can show single
# examples. By default, they leave only in a masked total for the study's result.
allowMetricDetails: false

# When a learner fails, also send the message of the exception to the federation. The message may contain data. By
# default, only the type of the exception is sent.
shareErrors: false

# Whether the federation may store and show this site's own metrics. If not, they only count in the federation's means.
shareMetrics: true

# Whether to send the sums behind pooled metrics, such as the number of examples in each class.
shareSums: true

# The site's policy: the `spec` of a [SitePolicy](../../docs/privacy/site-policy.md), such as `{minBatchSize: 16}`.
policy: {}
# Allow an upgrade to remove `policy`, or limits in `site.spec`. Set it to `false` again in the next upgrade.
removePolicy: false

# Seed random generators from the round, so that training is reproducible, also for the federation's controller.
fixedSeeds: false

persistence:
  # Size of each learner's volume. It stores the learner's certificate, its ledger and its privacy budget. An upgrade
  # cannot change this.
  size: 1Gi
  # StorageClass of the volumes. By default, the cluster's default class. An upgrade cannot change this.
  storageClassName: ""

networkPolicy:
  # Create a NetworkPolicy that blocks connections to the learners. They only need outgoing connections.
  enabled: true
  # If not empty, the only destinations that the pods may connect to, as in a NetworkPolicy. In a namespace that denies
  # all traffic, list DNS and the controller or coordinator.
  egress: []

# Log format: `json` or `text`.
logFormat: json

# User ID and group ID of the pods. If `null`, the platform sets them. On OpenShift it always does.
runAsUser: 10001

# Resource requests and limits of each learner.
resources:
  requests: {cpu: 50m, memory: 256Mi}
# Devices that each learner claims, as in a pod, such as `[{name: gpu, resourceClaimTemplateName: one-gpu}]`. The container
# gets all of them, unless `resources.claims` chooses some. Needs Kubernetes 1.34 or newer.
resourceClaims: []
# Additional environment variables, as in a pod.
env: []
# Additional volumes for each learner, as in a pod, such as the site's data.
volumes: []
# Where these volumes are mounted in the container, as in a pod.
volumeMounts: []
# Annotations for the pods.
podAnnotations: {}
# Labels for all objects. Volume claims keep those of the first installation. With Helm 4, upgrading a release that
# has these labels needs Kubernetes 1.21 or newer.
commonLabels: {}
# Annotations for the same objects.
commonAnnotations: {}
# Labels for the pods.
podLabels: {}
# Labels that a node must have to run learners.
nodeSelector: {}
# Node taints that the learners tolerate.
tolerations: []
# Affinity rules for scheduling the learners.
affinity: {}
# PriorityClass of the pods.
priorityClassName: ""
