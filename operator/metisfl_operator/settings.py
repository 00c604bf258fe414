"""The operator's settings, read from the environment at startup."""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ConfigDict
from pydantic.alias_generators import to_camel

from metisfl.settings import SettingsError, SettingsReader
from metisfl.variables import OperatorVariable as Variable

USER = 10001
PULL_POLICIES = ("Always", "IfNotPresent", "Never")
TEMPLATE_VERSION = 5
"""The version of the pod templates for a federation that starts now."""
OLDEST_TEMPLATE_VERSION = 5
"""The oldest version that this operator can build."""
OLDEST_PODS = "0.10.0"
"""The first release with that version. A federation's pods keep one release, so they can be older than a peer."""
_MIN_TOKEN_CHARACTERS = 16
_OWN_NAMESPACE = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace")


@dataclass(frozen=True)
class NetworkSettings:
    """Additional rules for NetworkPolicies, in the format of Kubernetes."""

    http_from: tuple[dict[str, Any], ...] = ()
    """Peers that may reach the controllers' REST API and metrics, such as Prometheus. The operator always may."""
    controller_egress: tuple[dict[str, Any], ...] = ()
    """Egress rules. DNS is always allowed."""
    learner_egress: tuple[dict[str, Any], ...] | None = None
    """Egress rules. DNS and the controller's gRPC port are always allowed. None: learners may connect to anything."""
    dns_ports: tuple[int, ...] = (53,)
    """Ports on which the cluster's DNS pods listen, because policies apply to the ports of pods."""
    allow_isolated_learners: bool = False
    """Whether learners get access to their controller and DNS if other policies limit their egress."""

    @classmethod
    def parse(cls, text: str) -> NetworkSettings | None:
        """Parse JSON such as {"httpFrom": […]}; None if the text is empty. Raises SettingsError."""
        if not text.strip():
            return None
        try:
            document = json.loads(text)
            allow_isolated_learners = document.pop("allowIsolatedLearners", False)
            parts = {key: tuple(value) for key, value in document.items()}
        except (ValueError, AttributeError, TypeError) as error:
            raise SettingsError(f"METISFL_NETWORK_POLICIES is not a JSON object of lists: {error}") from error

        dns_ports = parts.pop("dnsPorts", cls.dns_ports)
        if not dns_ports or not all(isinstance(port, int) and 0 < port < 65536 for port in dns_ports):
            raise SettingsError("METISFL_NETWORK_POLICIES: dnsPorts must be a list of ports")

        if not isinstance(allow_isolated_learners, bool):
            raise SettingsError("METISFL_NETWORK_POLICIES: allowIsolatedLearners must be true or false")

        known = {"httpFrom", "controllerEgress", "learnerEgress"}
        has_only_objects = all(isinstance(entry, dict) for part in parts.values() for entry in part)
        if not parts.keys() <= known or not has_only_objects:
            raise SettingsError(f"METISFL_NETWORK_POLICIES may hold {', '.join(sorted(known))}, each a list of objects")
        return cls(
            http_from=parts.get("httpFrom", ()),
            controller_egress=parts.get("controllerEgress", ()),
            learner_egress=parts.get("learnerEgress"),
            allow_isolated_learners=allow_isolated_learners,
            dns_ports=dns_ports,
        )


class MetadataSettings(BaseModel):
    """Labels and annotations for the objects of all federations, and patterns of those to copy from each Federation."""

    model_config = ConfigDict(alias_generator=to_camel, extra="forbid", frozen=True)

    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    inherited_labels: tuple[str, ...] = ()
    inherited_annotations: tuple[str, ...] = ()


@dataclass(frozen=True)
class Settings:
    """Settings of the installation, which apply to all federations."""

    controller_image: str
    learner_image: str
    image_pull_policy: str = "IfNotPresent"
    log_format: str = "json"
    """Log format of controllers and learners. The operator's own format is an option of `kopf run`."""
    namespaces: tuple[str, ...] = ()
    """The namespaces that the operator watches; empty for all."""
    metrics_port: int = 0
    """Port of the operator's own metrics; 0 disables them."""
    network: NetworkSettings | None = None
    """None: federations get no NetworkPolicies."""
    run_as_user: int | None = USER
    """User and group of all pods; None if the platform sets them."""
    pull_secrets: Path | None = None
    """A folder with the credentials for the default images, as files in the format of .dockerconfigjson."""
    upgrade_at_once: bool = False
    """Whether federations that have started get new images and pod settings without a request."""
    require_queue: bool = False
    ttl_seconds_after_finished: int | None = None
    """The value for federations that do not set this field; None keeps their controllers."""
    template_version: int = TEMPLATE_VERSION
    metrics_token_sha256: str | None = None
    """Digest of the token with which Prometheus reads the metrics of single learners. Pods get only this digest."""
    metadata: MetadataSettings = field(default_factory=MetadataSettings)
    lease: tuple[str, str] | None = None
    """Namespace and name of the Lease with which replicas elect their leader; None for no election."""

    @classmethod
    def from_environment(cls, environment: Mapping[str, str]) -> Settings:
        """Read the operator's settings from environment variables. Raises SettingsError, which lists all problems."""
        reader = SettingsReader(environment)
        image = "the image that pods run when a Federation names none"
        settings = cls(
            controller_image=reader.required(Variable.CONTROLLER_IMAGE, image).strip(),
            learner_image=reader.required(Variable.LEARNER_IMAGE, image).strip(),
            image_pull_policy=reader.one_of(Variable.IMAGE_PULL_POLICY, cls.image_pull_policy, *PULL_POLICIES),
            log_format=reader.log_format(Variable.LOG_FORMAT, "json"),
            # Set but empty means that the platform chooses the user.
            run_as_user=reader.integer(Variable.RUN_AS_USER, 1) if Variable.RUN_AS_USER in environment else USER,
            metrics_port=reader.integer(Variable.METRICS_PORT, 0, 65535) or 0,
            metrics_token_sha256=reader.parsed(Variable.METRICS_TOKEN, None, _token_digest, "a token"),
            network=reader.parsed(Variable.NETWORK_POLICIES, None, NetworkSettings.parse, "a JSON object of lists"),
            namespaces=tuple(part for part in reader.text(Variable.NAMESPACES).split(",") if part),
            pull_secrets=reader.path(Variable.PULL_SECRETS_DIR),
            upgrade_at_once=reader.one_of(Variable.UPGRADE, "OnRequest", "OnRequest", "Immediate") == "Immediate",
            require_queue=reader.flag(Variable.REQUIRE_QUEUE),
            ttl_seconds_after_finished=reader.integer(Variable.TTL_SECONDS_AFTER_FINISHED, 0, 31_536_000),
            metadata=reader.parsed(
                Variable.METADATA,
                MetadataSettings(),
                MetadataSettings.model_validate_json,
                "a JSON object with labels, annotations, inheritedLabels or inheritedAnnotations",
            ),
            lease=reader.parsed(Variable.LEASE, None, _lease, "NAMESPACE/NAME, or NAME in a pod"),
        )
        reader.check()
        return settings


def _token_digest(token: str) -> str:
    """Return the SHA-256 of a token. Raises SettingsError if it is so short that it could be guessed from that."""
    if len(token.strip()) < _MIN_TOKEN_CHARACTERS:
        raise SettingsError(f"{Variable.METRICS_TOKEN} has fewer than {_MIN_TOKEN_CHARACTERS} characters")
    return hashlib.sha256(token.strip().encode()).hexdigest()


def _lease(text: str) -> tuple[str, str]:
    """Parse NAMESPACE/NAME into its two parts. In a pod, the namespace defaults to the pod's. Raises ValueError."""
    namespace, _, name = text.rpartition("/")
    if not name or not (namespace or _OWN_NAMESPACE.exists()):
        raise ValueError(text)
    return namespace or _OWN_NAMESPACE.read_text(encoding="utf-8").strip(), name
