"""Names of a federation's objects that the operator and the command line share."""

from metisfl.spec import API_GROUP, Federation

LABEL_FEDERATION = f"{API_GROUP}/federation"
LABEL_QUEUE = "kueue.x-k8s.io/queue-name"
"""The label of a Federation that names the LocalQueue of Kueue in which it waits."""
PLAN_ANNOTATION = f"{API_GROUP}/partition-plan"
"""The annotation with the partition plan, on the claim of the controller's volume."""
RESTORED_ANNOTATION = f"{API_GROUP}/original-uid"
"""The annotation on objects that were taken over after a restore, with the UID that their certificates and volumes
name."""

MODEL_KEY_ENTRY = "key"

AGGREGATOR = "aggregator"
"""The container beside the controller of a group."""

WHOLE_GROUP = "group"
"""The name that replaces a learner's in those warnings of a group that are not about a single learner."""


def controller_name(federation: str) -> str:
    """Return the name of the controller's StatefulSet, Service, ConfigMap and PersistentVolumeClaim."""
    return f"{federation}-controller"


def bootstrap_secret(federation: str, group: str) -> str:
    """Return the name of the Secret with the certificate that learners of a group enrol with."""
    return f"{federation}-{group}-bootstrap"


def token_secret(federation: str) -> str:
    """Return the name of the Secret with the token of the controller's REST API."""
    return f"{federation}-api-token"


def logs_secret(federation: str) -> str:
    """Return the name of the Secret with the end of the learners' logs, from when their pods were last stopped."""
    return f"{federation}--logs"


def log_entry(learner: str, *, previous: bool) -> str:
    """Return the key of a learner's log in the Secret `logs_secret`.

    With `previous`, it is the key of the log from before the container's last restart.
    """
    return f"{learner}.previous" if previous else learner


def model_key_secret(federation: str) -> str:
    """Return the default name of the Secret with the model key. The spec can name another one."""
    return f"{federation}-model-key"


def mounted_key_secret(federation: Federation) -> str | None:
    """The Secret from which pods get the model key; None if models are not encrypted, or all groups are external."""
    spec = federation.spec
    if not spec.scheme.facts.encrypted or all(group.external for group in spec.learner_groups):
        return None
    reference = spec.security.model_key_secret_ref
    return model_key_secret(federation.metadata.name) if reference is None else reference.name


def create_key_secret_command(secret: str, namespace: str, file: str = "model.key") -> str:
    return f"kubectl create secret generic {secret} -n {namespace} --from-file={MODEL_KEY_ENTRY}={file}"
