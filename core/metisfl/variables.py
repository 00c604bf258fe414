"""The environment variables that configure the controller, learners and the operator.

They are only defined here. hack/settings-docs generates the tables in docs/reference/settings.md from them.
"""

from collections.abc import Container, Mapping
from enum import StrEnum
from typing import Self

PREFIX = "METISFL_"
"""Names with this prefix are reserved for MetisFL."""

_REQUIRED = "required"


class Variable(StrEnum):
    """The name of a variable, with its row in docs/reference/settings.md. `meaning` and `default` are Markdown.

    A default in the form `code` is a value: setting the variable to it has the same effect as not setting it.
    """

    meaning: str
    default: str

    def __new__(cls, name: str, meaning: str, default: str = "none") -> Self:
        variable = str.__new__(cls, name)
        variable._value_ = name
        variable.meaning = meaning
        variable.default = default
        return variable


class ControllerVariable(Variable):
    """The environment variables that `python -m metisfl_controller` reads."""

    FEDERATION_FILE = "METISFL_FEDERATION_FILE", "file with the Federation object, YAML or JSON", _REQUIRED
    STATE_DIR = (
        "METISFL_STATE_DIR",
        "directory for checkpoints and history; only one controller at a time can use it",
        _REQUIRED,
    )
    PARTITION_PLAN = (
        "METISFL_PARTITION_PLAN",
        "JSON file that assigns shares of the data to learner groups: "
        '`{"count": 4, "offsets": {"silo-a": 0, "silo-b": 2}}`. The operator describes the volumes in '
        "`data-sources.json` beside it; without that file, equal paths count as the same data",
        "derived from the federation",
    )
    FEDERATION_UID = (
        "METISFL_FEDERATION_UID",
        "UID of the federation; a state directory belongs to one federation",
        "generated and kept in the state directory",
    )
    GRPC_ADDRESS = (
        "METISFL_GRPC_ADDRESS",
        "`host:port` that learners connect to; `0.0.0.0` includes IPv6, and port 0 picks a free port",
        "`0.0.0.0:50051`",
    )
    HTTP_ADDRESS = (
        "METISFL_HTTP_ADDRESS",
        "`host:port` of the REST API and metrics; `0.0.0.0` includes IPv6, and port 0 picks a free port",
        "`0.0.0.0:8080`",
    )
    ENDPOINT_FILE = "METISFL_ENDPOINT_FILE", "file that the controller writes both addresses to once it listens"
    TLS_DIR = (
        "METISFL_TLS_DIR",
        "directory with the certificates for mutual TLS, see [below](#certificates)",
        "none; required unless `spec.security.tls.mode` is `Disabled`",
    )
    CERTIFICATE_SECONDS = (
        "METISFL_CERTIFICATE_SECONDS",
        "lifetime of learners' certificates",
        "from `spec.security.tls.certificateSeconds`",
    )
    ANNOUNCED_PODS = (
        "METISFL_ANNOUNCED_PODS",
        "`true`: learners can enrol only from pods that the operator has announced with `PUT /v1/instances`, except in "
        "external groups; requires `METISFL_API_TOKEN_FILE`",
        "`false`",
    )
    API_TOKEN_FILE = (
        "METISFL_API_TOKEN_FILE",
        "file with the token that requests need, except those for `/`, `/healthz`, `/readyz` and `/metrics`",
        "none: requests need no token",
    )
    METRICS_TOKEN_SHA256 = (
        "METISFL_METRICS_TOKEN_SHA256",
        "SHA-256 of a further token, in lower-case hex, with which `/metrics` has the metrics of single learners",
        "none: these need the API token",
    )
    USER_ACTIONS = (
        "METISFL_USER_ACTIONS",
        "`true`: users can pause, resume and stop the run on the web page and with `POST /v1/pause` and the like. "
        "Only for clients on the same machine; requires `METISFL_API_TOKEN_FILE`. `metisfl run` sets this",
        "`false`",
    )
    EARLIER_CONTROLLER = (
        "METISFL_EARLIER_CONTROLLER",
        "URL of the REST API of the federation that `spec.initialModel.federation` names",
    )
    EARLIER_TOKEN_FILE = "METISFL_EARLIER_TOKEN_FILE", "file with the token that this API needs"
    THREADS = (
        "METISFL_THREADS",
        "number of aggregation threads, at most the number of CPUs that the process may use",
        "that number of CPUs",
    )
    LEASE_SECONDS = (
        "METISFL_LEASE_SECONDS",
        "time without a message after which a learner counts as lost; learners send four heartbeats in this time",
        "`20`",
    )
    ADOPT_STATE = (
        "METISFL_ADOPT_STATE",
        "`true`: take over a state directory of another federation, with its models and history",
        "`false`",
    )
    CONTINUE_BEFORE = (
        "METISFL_CONTINUE_BEFORE",
        "time in seconds since the epoch; if the run ended before this time, it continues from its last version",
        "none: a run that has ended does not continue",
    )
    RESTORE_ID = (
        "METISFL_RESTORE_ID",
        "a new value says that the state was [restored](../operations/changes.md#confirm-who-takes-part); the operator "
        "sets this",
        "none: only a copy of the files counts as a restore",
    )
    SOURCE_SHA256 = "METISFL_SOURCE_SHA256", "digest of the code that all learners run, for the history and the lineage"
    CODE_SHA256 = (
        "METISFL_CODE_SHA256",
        "[digest](../operations/sites.md#which-code-ran) of the coordinator's code, with which that of the learners "
        "is compared; `metisfl run` sets this",
        "that of the first learner that joins",
    )
    FROZEN_CODE = (
        "METISFL_FROZEN_CODE",
        "file with the copy of the code that the controller keeps; `metisfl run` sets this",
        "the code in `METISFL_CODE_FOLDERS`",
    )
    CODE_FOLDERS = (
        "METISFL_CODE_FOLDERS",
        "folders with the coordinator's code, separated by colons. Learners that "
        "join with the present content cause no warning, even if it was edited during the run; `metisfl run` and the "
        "operator set this",
    )
    CHECKPOINTS = (
        "METISFL_CHECKPOINTS",
        "`false`: write no model versions to disk after the initial one, for benchmarks; a restart starts training "
        "from the beginning",
        "`true`",
    )
    LOG_FORMAT = "METISFL_LOG_FORMAT", "`json` or `text`", "`json`"
    LOG_LEVEL = "METISFL_LOG_LEVEL", "`DEBUG`, `INFO`, `WARNING`, `ERROR` or `CRITICAL`", "`INFO`"
    KERNEL_SEED = (
        "METISFL_KERNEL_SEED",
        "directory with compiled kernels that are copied to an empty cache; it is only read",
        "none; set in the image",
    )
    KERNEL_CACHE = (
        "NUMBA_CACHE_DIR",
        "cache for compiled kernels, with a folder for each release; folders of other releases are deleted when unused "
        "for 30 days",
        "`metisfl/kernels` in `XDG_CACHE_HOME` or `~/.cache`",
    )
    KERNEL_CPU = (
        "NUMBA_CPU_NAME",
        "processor that kernels are compiled for",
        "`x86-64-v3` if the processor supports it, so that the cache also works on other processors; otherwise the "
        "processor itself",
    )
    KERNEL_CPU_FEATURES = "NUMBA_CPU_FEATURES", "features of that processor", "those of the default processor"


class LearnerVariable(Variable):
    """The environment variables that `python -m metisfl_learner` reads."""

    CONTROLLER = "METISFL_CONTROLLER", "`host:port` of the controller's gRPC server", _REQUIRED
    ENTRYPOINT = "METISFL_ENTRYPOINT", "learner class to run, as `module:Class`", _REQUIRED
    COMMAND = "METISFL_COMMAND", "JSON list: the program and arguments that start a [script](../learners/scripts.md)"
    COMMAND_DIR = "METISFL_COMMAND_DIR", "directory in which that command runs", "the current directory"
    EXCHANGE_DIR = "METISFL_EXCHANGE_DIR", "set by the learner for its script: the directory that they share"
    GROUP = "METISFL_LEARNER_GROUP", "name of the learner group", _REQUIRED
    ORDINAL = (
        "METISFL_LEARNER_ORDINAL",
        "number of the learner in its group, from 0",
        "the number at the end of `METISFL_POD_NAME`; without such a number, the controller chooses if TLS is on",
    )
    POD_NAME = "METISFL_POD_NAME", "name of the learner's pod"
    INSTANCE = "METISFL_INSTANCE", "UID of the pod, for groups whose pods the operator announces to the controller"
    STATE_DIR = (
        "METISFL_STATE_DIR",
        "directory for the learner's [state](../learners/writing.md#state-between-rounds), its ledger and the "
        "files of its class; "
        "with TLS also for its key and certificate",
        "none; required with `METISFL_TLS_DIR`",
    )
    TLS_DIR = (
        "METISFL_TLS_DIR",
        "directory with the certificates for mutual TLS, see [below](#certificates)",
        "none: the connection is not encrypted, which works only if the federation's TLS is disabled",
    )
    ENDPOINT_FILE = (
        "METISFL_ENDPOINT_FILE",
        "for [aggregators](../training/topologies.md): the file with the addresses of their own controller",
    )
    API_TOKEN_FILE = "METISFL_API_TOKEN_FILE", "for aggregators: the file with the token of that controller's REST API"
    FROZEN_FILES = (
        "METISFL_FROZEN_FILES",
        "folder with the frozen copy of the code, whose digest the learner reports; `metisfl run` sets this",
    )
    UNLISTED_FILES = (
        "METISFL_UNLISTED_FILES",
        "JSON object with the names and paths of files that cause the warning `FileNotListed` if the code reads them; "
        "`metisfl run` sets this",
    )
    CODE_SHA256 = "METISFL_CODE_SHA256", "for aggregators: the digest of the code of their learners"
    OUTPUT_DIR = (
        "METISFL_OUTPUT_DIR",
        "directory in which the final model is stored when the federation is complete",
    )
    OUTCOME_FILE = "METISFL_OUTCOME_FILE", "file that says how the learner has ended; `metisfl join` sets this"
    DECLINE = (
        "METISFL_DECLINE",
        "`true`: only tell the controller that the site declines, and import no code",
        "`false`",
    )
    PARAMETERS = (
        "METISFL_PARAMETERS",
        "JSON object of strings: parameters of this site, which override the federation's",
    )
    PARK_AFTER_STOP = (
        "METISFL_PARK_AFTER_STOP",
        "`true`: when the federation has ended, stay idle until SIGTERM; a pod that exits would be restarted",
        "`false`",
    )
    SHARE_ERRORS = (
        "METISFL_SHARE_ERRORS",
        "`true`: when the learner class raises an exception, send the controller its text, which can quote data, and "
        "not only its type. The operator and `metisfl run` set this; external sites decide for themselves",
        "`false`",
    )
    ALLOW_METRIC_DETAILS = (
        "METISFL_ALLOW_METRIC_DETAILS",
        "`true`: an external site may send the counts behind pooled metrics without masks",
        "`false`",
    )
    ALLOW_MODEL_STATISTICS = (
        "METISFL_ALLOW_MODEL_STATISTICS",
        "`true`: an external site may send an initial model with statistics of its own examples",
        "`false`",
    )
    ALLOW_PLAIN_UPDATES = (
        "METISFL_ALLOW_PLAIN_UPDATES",
        "`true`: an external site may send updates and the sums of analyses that the controller can read",
        "`false`",
    )
    ALLOW_SIMILAR_ROWS = (
        "METISFL_ALLOW_SIMILAR_ROWS",
        "`true`: an external site may send exact sums although its file differs by a few persons from an earlier one",
        "`false`",
    )
    ACCEPT = (
        "METISFL_ACCEPT",
        "the faults that do not stop this learner, besides those of `spec.accept`, separated by commas",
        "none",
    )
    SHARE_METRICS = (
        "METISFL_SHARE_METRICS",
        "`false`: the controller uses this learner's metrics for the federation's means only, and neither stores nor "
        "shows them",
        "`true`",
    )
    SHARE_SUMS = (
        "METISFL_SHARE_SUMS",
        "`false`: do not send the sums of [pooled metrics](../training/evaluation.md#pooled-metrics), which "
        "then do not include "
        "this learner's examples",
        "`true`",
    )
    IDENTITY = (
        "METISFL_IDENTITY",
        "file with this learner's [identity key](../privacy/masks.md#identity-keys), a private key of "
        "OpenSSH; needs "
        "`METISFL_PEERS`",
        "none",
    )
    PEERS = "METISFL_PEERS", "file with the public identity keys of all learners, one per line", "none"
    MODEL_KEY_FILE = (
        "METISFL_MODEL_KEY_FILE",
        "file with the [model key](../privacy/encryption.md#the-model-key) of a federation whose models are encrypted",
        "none",
    )
    POLICY = (
        "METISFL_POLICY",
        "file with the [site's policy](../privacy/site-policy.md)",
        "none: the federation's settings apply",
    )
    BUDGET_DIR = (
        "METISFL_BUDGET_DIR",
        "directory with the [records](../privacy/site-policy.md#the-record-of-a-data-set) of the site's data sets",
        "`metisfl/budgets` in `XDG_STATE_HOME` or `~/.local/state`; in a pod, `budgets` in `METISFL_STATE_DIR`",
    )
    CONFINEMENT = (
        "METISFL_CONFINEMENT",
        "how the learner is [confined](../operations/confinement.md), in words. `metisfl join --confine` sets this",
    )
    RELAY = "METISFL_RELAY", "Unix socket that leads to the controller. `metisfl join --confine` sets this"
    RECORD_KEEPER = (
        "METISFL_RECORD_KEEPER",
        "Unix socket through which the data set's record is read and added to. `metisfl join --confine` sets this",
    )
    LEDGER_KEEPER = (
        "METISFL_LEDGER_KEEPER",
        "Unix socket through which a confined study appends to its ledger. `metisfl site serve` sets this",
    )
    BEHIND_AGGREGATOR = (
        "METISFL_BEHIND_AGGREGATOR",
        "`true`: the site's floors are applied by its aggregator on another machine; `metisfl join` sets this",
        "`false`",
    )
    GROUP_MASKED = (
        "METISFL_GROUP_MASKED",
        "`true`: the federation masks the update of the site's own aggregator; `metisfl join --aggregate` sets this",
        "`false`",
    )
    GROUP_MEMBER = (
        "METISFL_GROUP_MEMBER",
        "`true`: the learner is behind its site's aggregator, and enforces only the policy's table, minBatchSize and "
        "privacy budget. `metisfl join --aggregate` sets this",
        "`false`",
    )
    GROUP_ROWS = (
        "METISFL_GROUP_ROWS",
        "directory in which the learners behind a site's aggregator compare their tables. `metisfl join --aggregate` "
        "sets this",
    )
    FINGERPRINTS_DIR = (
        "METISFL_FINGERPRINTS_DIR",
        "directory in which the learners of a run on one machine compare their examples. `metisfl run` sets this",
    )
    ROW_HASHES_DIR = (
        "METISFL_ROW_HASHES_DIR",
        "directory in which a run on one machine keeps keyed hashes of its training rows. `metisfl run` sets this",
    )
    FIRST_GPU = (
        "METISFL_FIRST_GPU",
        "`true`: the learner's default device is the first visible GPU, whatever its partition. `metisfl run` sets "
        "this",
        "`false`",
    )
    GROUP_MODEL = (
        "METISFL_GROUP_MODEL",
        "path at which a site's aggregator links the final model for the scripts on its machine. `metisfl join "
        "--aggregate` sets this",
    )
    DIVIDE_ROWS = (
        "METISFL_DIVIDE_ROWS",
        "`true`: the learners of `metisfl join --aggregate` [divide the "
        "rows](../operations/sites.md#many-learners-at-a-site) of "
        "each table",
        "`false`",
    )
    GROUP_SIZE = (
        "METISFL_GROUP_SIZE",
        "number of learners that divide the rows. `metisfl join --aggregate` sets this",
        "1",
    )
    LEDGER = (
        "METISFL_LEDGER",
        "`false`: keep no [ledger](../privacy/site-policy.md#the-ledger) in the state directory, unless there "
        "is a policy. "
        "`metisfl run` sets this",
        "`true`",
    )
    FINGERPRINT_KEY = (
        "METISFL_FINGERPRINT_KEY",
        "Secret with which learners that divide one source show that they have the same data. The operator sets this",
        "none: they are not compared",
    )
    FIXED_SEEDS = (
        "METISFL_FIXED_SEEDS",
        "`true`: [seed global generators](../privacy/overview.md#random-numbers) from the round and the "
        "partition, so that "
        "training is reproducible, even by the controller. `metisfl run` sets this, and the operator does with "
        "`aggregation.deterministic` or `training.seed`",
        "`false`",
    )
    SPLIT_KEY = (
        "METISFL_SPLIT_KEY",
        "a secret text that keeps others from predicting which rows of a table are "
        "[held out](../tables/columns.md#held-out-rows)",
    )
    TERMINATION_LOG = "METISFL_TERMINATION_LOG", "file that the learner writes the reason for a fatal error to"
    CONNECT_DEADLINE_SECONDS = (
        "METISFL_CONNECT_DEADLINE_SECONDS",
        "time without a connection to the controller after which the learner exits",
        "a day",
    )
    FIRST_CONNECT_SECONDS = (
        "METISFL_FIRST_CONNECT_SECONDS",
        "the same limit for a learner that has not joined yet",
        "`METISFL_CONNECT_DEADLINE_SECONDS` if that is set, otherwise `300`",
    )
    LOG_FORMAT = "METISFL_LOG_FORMAT", "`json` or `text`", "`text`"
    LOG_LEVEL = "METISFL_LOG_LEVEL", "`DEBUG`, `INFO`, `WARNING`, `ERROR` or `CRITICAL`", "`INFO`"


class OperatorVariable(Variable):
    """The environment variables that `python -m metisfl_operator` reads."""

    CONTROLLER_IMAGE = (
        "METISFL_CONTROLLER_IMAGE",
        "image of the controller, for Federations that do not set one",
        _REQUIRED,
    )
    LEARNER_IMAGE = "METISFL_LEARNER_IMAGE", "image of learners, for groups that do not set one", _REQUIRED
    IMAGE_PULL_POLICY = "METISFL_IMAGE_PULL_POLICY", "`Always`, `IfNotPresent` or `Never`", "`IfNotPresent`"
    RUN_AS_USER = (
        "METISFL_RUN_AS_USER",
        "user ID and group ID of all pods; if set but empty, the platform chooses them",
        "`10001`",
    )
    NAMESPACES = "METISFL_NAMESPACES", "comma-separated namespaces that the operator watches", "all namespaces"
    METRICS_PORT = "METISFL_METRICS_PORT", "port of the operator's own metrics; 0 disables them", "`0`"
    METRICS_TOKEN = (
        "METISFL_METRICS_TOKEN",
        "token of at least 16 characters with which Prometheus gets the metrics of single learners from controllers",
        "none: these need a federation's API token",
    )
    NETWORK_POLICIES = (
        "METISFL_NETWORK_POLICIES",
        'JSON object `{"httpFrom": […], "controllerEgress": […], "learnerEgress": […]}` with peers and rules as in a '
        "NetworkPolicy; federations then get NetworkPolicies. Without `learnerEgress`, learners can connect anywhere. "
        "`dnsPorts` are the ports of the cluster's DNS pods, by default `[53]`. `allowIsolatedLearners` is as in the "
        "chart",
        "none: no NetworkPolicies",
    )
    LOG_FORMAT = "METISFL_LOG_FORMAT", "`json` or `text`, for controllers and learners", "`json`"
    PULL_SECRETS_DIR = (
        "METISFL_PULL_SECRETS_DIR",
        "folder with `*.json` files in the format of `.dockerconfigjson`, which the operator copies for the pods of "
        "federations",
        "none",
    )
    UPGRADE = (
        "METISFL_UPGRADE",
        "when federations that have started get new images and pod settings: `OnRequest` or `Immediate`",
        "`OnRequest`",
    )
    REQUIRE_QUEUE = "METISFL_REQUIRE_QUEUE", "`true`: federations only start in a queue of Kueue", "`false`"
    TTL_SECONDS_AFTER_FINISHED = (
        "METISFL_TTL_SECONDS_AFTER_FINISHED",
        "`ttlSecondsAfterFinished` of Federations that do not set it",
        "none: their controllers keep running",
    )
    METADATA = (
        "METISFL_METADATA",
        "JSON object with `labels` and `annotations` for all objects, and with `inheritedLabels` and "
        "`inheritedAnnotations`, the patterns of those to copy from each Federation",
        "none",
    )
    LEASE = (
        "METISFL_LEASE",
        "the Lease with which replicas elect a leader: `NAMESPACE/NAME`, or `NAME` in the pod's namespace",
        "none: no election",
    )


def inherited(environment: Mapping[str, str], kept: Container[str]) -> dict[str, str]:
    """Return the environment for a child process, without the METISFL_* variables that are not in `kept`."""
    return {name: value for name, value in environment.items() if not name.startswith(PREFIX) or name in kept}
