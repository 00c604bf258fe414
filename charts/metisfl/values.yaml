# hack/chart-readme copies the comment above each value to README.md. Unknown values are rejected by values.schema.json.

# Namespaces that the operator watches for Federations. If empty, it watches all namespaces. Otherwise it gets Roles in
# these namespaces and no ClusterRole.
namespaces: []

crds:
  # Install the CustomResourceDefinition with the chart. On Kubernetes before 1.30 it has no CEL validation rules, and
  # the operator validates Federations instead.
  enabled: true
  # Keep the CustomResourceDefinition when the chart is uninstalled. Deleting it also deletes every Federation.
  keep: true

images:
  # Where the images `metisfl-operator`, `metisfl-controller` and `metisfl-learner` are, such as `registry.example/team`.
  # If empty, the chart uses the images that `make images` loads into a local cluster.
  registry: ""
  # Tag of the three images. By default, the chart's version, or `dev` without a registry.
  tag: ""
  # Full name of the operator image. It takes precedence over `registry` and `tag`, and does not follow the chart.
  operator: ""
  # Full name of the controller image, for Federations that do not set `controller.image`.
  controller: ""
  # Full name of the learner image, for learner groups that do not set `image`.
  learner: ""
  # Pull policy for all three images: `Always`, `IfNotPresent` or `Never`.
  pullPolicy: IfNotPresent
  # Secrets for pulling the operator's image, as `[{name: …}]`, in the release's namespace.
  pullSecrets: []
  # Copy these credentials into the namespace of each federation, for its pods. Anyone who can read Secrets or create
  # Federations there can then read them.
  sharePullSecrets: false

federations:
  # When federations that have started get new images and pod settings. `OnRequest`: when their owner asks for them.
  # `Immediate`: with each upgrade of the operator, which then restarts their pods.
  upgrade: OnRequest
  # Start federations only after Kueue has admitted them. Those that name no queue wait.
  requireQueue: false
  # `ttlSecondsAfterFinished` of Federations that do not set it, also of those that have already ended. If `null`, their
  # controllers keep running.
  ttlSecondsAfterFinished: null
  # Labels that are copied from each Federation to all of its objects, such as `[cost-centre, example.org/*]`.
  inheritedLabels: []
  # Annotations that are copied in the same way.
  inheritedAnnotations: []

# Labels for all objects of the chart and of all federations.
commonLabels: {}
# Annotations for the same objects.
commonAnnotations: {}

# Number of the operator's pods. They elect a leader, and the others take over if it fails.
replicas: 1
# The Deployment's strategy. By default, a new pod starts before the old one stops, and only one of them acts.
strategy: {}

# Log format of the operator and of the pods that it creates: `json` or `text`.
logFormat: json

# User ID and group ID of all pods. If `null`, the platform sets them. On OpenShift it always does.
runAsUser: 10001

serviceAccount:
  # Create a ServiceAccount for the operator.
  create: true
  # Name of the ServiceAccount. By default, the name of the release.
  name: ""
  # Annotations for the ServiceAccount.
  annotations: {}

rbac:
  # Create the operator's roles and role bindings, and the role for clients in pods. If false, grant
  # the rules in `templates/_helpers.tpl` yourself.
  create: true
  # Add permissions for Federations to the built-in roles `view`, `edit` and `admin`.
  aggregate: true
  # With `namespaces`: let the operator read the cluster's flavours and priority classes, which federations in a queue
  # of Kueue need. Without `namespaces`, it always may.
  queues: false

networkPolicies:
  # Create NetworkPolicies for every federation and for the operator. Learners can connect to the controller's gRPC
  # port, the operator and the peers below can connect to its REST port, and nothing can connect to a learner.
  enabled: true
  # Let pods with the label `app.kubernetes.io/name: prometheus` in `prometheusNamespace` connect to the REST port and
  # metrics of controllers, and to the operator's metrics.
  allowPrometheus: true
  # The namespace in which Prometheus runs.
  prometheusNamespace: monitoring
  # Additional peers that may connect to the same ports, as in a NetworkPolicy.
  httpFrom: []
  # Let the API server's proxy connect to the same ports, for users who may not forward ports. Helm looks up its
  # addresses, except with `namespaces`, `rbac.create=false` or `helm template`.
  allowApiServer: true
  # If set, the operator may connect to controllers and to these destinations, as in a NetworkPolicy. It needs DNS and
  # the API server, and `[{}]` allows all.
  operatorEgress: null
  # Let learners reach their controller and DNS if another NetworkPolicy limits their egress.
  allowIsolatedLearners: false
  # Destinations that controllers may connect to in addition to DNS, as in a NetworkPolicy. If a Federation has an
  # `output`, its controller may also connect to port 443 of any destination.
  controllerEgress: []
  # Ports of the cluster's DNS pods. They can differ from the port of the DNS Service: OpenShift uses 5353.
  dnsPorts: [53]
  # Allow learners to connect only to DNS, their controller and `learnerEgress`. Before you enable this, check where
  # learners load their data from.
  restrictLearnerEgress: false
  # Destinations that learners may connect to if `restrictLearnerEgress` is true, as in a NetworkPolicy.
  learnerEgress: []

metrics:
  # Port of the operator's metrics. 0 disables them.
  port: 8082
  # A Secret in the release's namespace, whose key `token` has at least 16 random characters. Prometheus needs this token
  # for the metrics of single sites, which the dashboard of a site shows.
  tokenSecret: ""
  monitor:
    # Create monitors so that Prometheus Operator scrapes the operator and all controllers. Prometheus Operator must be
    # installed.
    enabled: false
    # Type of the monitors: `PodMonitor`, or `ServiceMonitor` with a Service for the operator.
    kind: PodMonitor
    # Scrape interval.
    interval: 30s
    # Labels for the monitors, by which your Prometheus selects them; kube-prometheus-stack needs `release`. If empty, Helm
    # looks up what your Prometheus selects, except with `namespaces`, `rbac.create=false` or `helm template`.
    labels: {}

rules:
  # Create a PrometheusRule with alerts.
  enabled: false
  # Labels for the PrometheusRule, by which your Prometheus selects it. If empty, they are looked up as for monitors.
  labels: {}
  # Address of the page that alerts link to, each to the heading with its name. Default: docs/reference/alerts.md of this release.
  runbookUrl: ""

dashboards:
  # Create ConfigMaps with Grafana dashboards, for Grafana's sidecar.
  enabled: false
  # Labels for the ConfigMaps, by which the sidecar selects them.
  labels:
    grafana_dashboard: "1"
  # Annotations for the ConfigMaps, such as the sidecar's target folder.
  annotations: {}
  grafanaOperator:
    # Also create a GrafanaDashboard for each ConfigMap, for Grafana Operator 5.
    enabled: false
    # Labels of the Grafana objects that get the dashboards. If empty, all get them.
    instanceLabels: {}

# Resource requests and limits of the operator. The limit is enough for 1,000 federations. Raise it if you submit many
# large projects, which the operator keeps in memory.
resources:
  requests: {cpu: 50m, memory: 128Mi}
  limits: {memory: 512Mi}

# Annotations for the operator's pod.
podAnnotations: {}
# Labels for the operator's pod.
podLabels: {}
# Labels that a node must have to run the operator.
nodeSelector: {}
# Node taints that the operator tolerates. By default, it leaves a lost node after 15 seconds.
tolerations: []
# Affinity rules for scheduling the operator. By default, its replicas prefer different nodes.
affinity: {}
# PriorityClass of the operator's pod.
priorityClassName: ""
