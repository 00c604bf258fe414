"""The controller's StatefulSet. It has one pod, so that two controllers never write to the same volume."""

from collections.abc import Mapping

from metisfl.api.access import TOKEN_FILE
from metisfl.spec import API_GROUP, Federation
from metisfl.spec.controller import TRANSFER_PROCESS_BYTES, ControllerSpec
from metisfl.spec.fields import quantity_bytes
from metisfl.tls.pem import CA_FILE, CERTIFICATE_FILE, ISSUER_CERTIFICATE_FILE, ISSUER_KEY_FILE, KEY_FILE
from metisfl.variables import ControllerVariable
from metisfl_operator import names
from metisfl_operator.resources import pod
from metisfl_operator.resources.claim import claim_name
from metisfl_operator.resources.edition import CONTINUE_ANNOTATION, FIRST_EDITION, Edition
from metisfl_operator.resources.groups import ENDPOINT_FILE, aggregator, parent_volumes
from metisfl_operator.resources.metadata import Manifest, Owner, digest, metadata
from metisfl_operator.resources.source import CodeMounts
from metisfl_operator.settings import Settings

EARLIER_TOKEN = "earlier-token"
"""File with the API token of the federation that provides the initial model."""

_TOKEN = f"{pod.ACCESS_DIRECTORY}/{TOKEN_FILE}"
_SAFE_TO_EVICT = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"
"""Without this annotation, an emptyDir would keep the node of a finished federation. While the federation runs, its
disruption budget protects the pod."""
_GRACE_SECONDS = 60
_START_SECONDS = 300
"""The time that a controller has to start. It first compiles kernels, which takes time on a busy node."""

CONFIG_ANNOTATION = f"{API_GROUP}/config"


def controller_set(
    owner: Owner, federation: Federation, settings: Settings, replicas: int, edition: Edition = FIRST_EDITION
) -> Manifest:
    """Return the controller's StatefulSet.

    Its pod is replaced if settings change that its process only reads at startup. It reads other changes from its file.
    """
    name = names.controller_name(owner.name)
    labels = names.labels(owner.name, names.CONTROLLER)
    selector = names.selector_labels(owner.name, names.CONTROLLER)
    spec = federation.spec
    startup_settings = [spec.controller.memory_budget, spec.security.tls.model_dump(mode="json")]
    if spec.controller.transfer_processes:  # Always adding it would restart the pods of template 5.
        startup_settings.append(str(spec.controller.transfer_processes))
    annotations = {CONFIG_ANNOTATION: digest(startup_settings), **edition.annotations}
    container = _container(owner, federation, settings, edition)
    volumes = _volumes(owner, federation, edition)
    if _SAFE_TO_EVICT not in spec.controller.pod_annotations:
        annotations[_SAFE_TO_EVICT] = ",".join(volume["name"] for volume in volumes if "emptyDir" in volume)
    sidecars = [aggregator(owner, federation, spec.parent, settings, _TOKEN)] if spec.parent else []
    pod_spec = pod.pod_spec(container, volumes, _GRACE_SECONDS, settings.run_as_user, *sidecars)
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": metadata(owner, name, labels),
        "spec": {
            "replicas": replicas,
            "serviceName": name,
            # With OrderedReady, a pod that never became ready would not be replaced after its problem is fixed.
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": selector},
            "template": pod.template(spec.controller, labels, annotations, pod_spec, selector),
        },
    }


def _volumes(owner: Owner, federation: Federation, edition: Edition) -> list[Manifest]:
    spec = federation.spec
    volumes: list[Manifest] = [
        {"name": pod.STATE_VOLUME, "persistentVolumeClaim": {"claimName": claim_name(owner.name, federation)}},
        {"name": pod.CONFIG_VOLUME, "configMap": {"name": names.controller_name(owner.name)}},
        _access_volume(owner, federation),
        pod.scratch(),
    ]
    if spec.controller.source_ref:
        volumes.append({"name": pod.SOURCE_VOLUME, "configMap": {"name": spec.controller.source_ref.name}})
    volumes += _learner_code(federation, edition).volumes
    if spec.parent:
        volumes += parent_volumes(federation, spec.parent)
    return [*volumes, *spec.controller.volumes]


def _mounts(federation: Federation, edition: Edition) -> list[Manifest]:
    mounts = [
        pod.mount(pod.STATE_VOLUME, pod.STATE_DIRECTORY),
        pod.mount(pod.CONFIG_VOLUME, pod.CONFIG_DIRECTORY, read_only=True),
        pod.mount(pod.ACCESS_VOLUME, pod.ACCESS_DIRECTORY, read_only=True),
        pod.mount(pod.SCRATCH_VOLUME, pod.SCRATCH_DIRECTORY),
    ]
    if federation.spec.controller.source_ref:
        mounts.append(pod.mount(pod.SOURCE_VOLUME, pod.CONTROLLER_SOURCE_DIRECTORY, read_only=True))
    mounts += _learner_code(federation, edition).mounts
    return [*mounts, *federation.spec.controller.volume_mounts]


def _container(owner: Owner, federation: Federation, settings: Settings, edition: Edition) -> Manifest:
    spec = federation.spec.controller
    return pod.container(
        names.CONTROLLER,
        spec.image or settings.controller_image,
        settings.image_pull_policy,
        command=["python", "-m", "metisfl_controller"],
        env=pod.merged_env(_environment(owner, federation, settings, edition), spec),
        **_variables_from(federation),
        ports=[
            {"name": "grpc", "containerPort": names.GRPC_PORT, "protocol": "TCP"},
            {"name": "http", "containerPort": names.HTTP_PORT, "protocol": "TCP"},
        ],
        resources=_resources(spec),
        volumeMounts=_mounts(federation, edition),
        startupProbe=_probe("/healthz", period=1, failures=_START_SECONDS),
        livenessProbe=_probe("/healthz", period=20, failures=6),
        readinessProbe=_probe("/readyz", period=5, failures=3),
    )


def _resources(spec: ControllerSpec) -> Manifest:
    """Return the container's resources. By default, it also requests the memory of the transfer processes."""
    if spec.resources is not None or not spec.transfer_processes:
        return pod.resources(spec.resources)
    requests = pod.DEFAULT_RESOURCES["requests"]
    memory_bytes = quantity_bytes(requests["memory"]) + spec.transfer_processes * TRANSFER_PROCESS_BYTES
    return {"requests": {**requests, "memory": f"{memory_bytes >> 20}Mi"}}


def _environment(owner: Owner, federation: Federation, settings: Settings, edition: Edition) -> list[Manifest]:
    spec = federation.spec.controller
    earlier = federation.spec.initial_model.federation
    return pod.env(
        {
            ControllerVariable.FEDERATION_FILE: f"{pod.CONFIG_DIRECTORY}/{names.CONFIG_FILE}",
            ControllerVariable.PARTITION_PLAN: f"{pod.CONFIG_DIRECTORY}/{names.PLAN_FILE}",
            ControllerVariable.FEDERATION_UID: owner.identity,
            ControllerVariable.STATE_DIR: pod.STATE_DIRECTORY,
            ControllerVariable.ADOPT_STATE: "true" if spec.storage.existing_claim else None,
            ControllerVariable.CONTINUE_BEFORE: edition.annotations.get(CONTINUE_ANNOTATION),
            ControllerVariable.RESTORE_ID: edition.restore_id,
            ControllerVariable.SOURCE_SHA256: edition.source.sha256 if edition.source else None,
            ControllerVariable.CODE_FOLDERS: _learner_code(federation, edition).import_path,
            ControllerVariable.GRPC_ADDRESS: f"0.0.0.0:{names.GRPC_PORT}",
            ControllerVariable.HTTP_ADDRESS: f"0.0.0.0:{names.HTTP_PORT}",
            ControllerVariable.ENDPOINT_FILE: ENDPOINT_FILE if federation.spec.parent else None,
            ControllerVariable.API_TOKEN_FILE: _TOKEN,
            ControllerVariable.METRICS_TOKEN_SHA256: settings.metrics_token_sha256,
            ControllerVariable.TLS_DIR: pod.ACCESS_DIRECTORY if federation.spec.security.tls.enabled else None,
            ControllerVariable.ANNOUNCED_PODS: "true" if federation.spec.security.tls.enabled else None,
            ControllerVariable.EARLIER_CONTROLLER: names.controller_api(earlier) if earlier else None,
            ControllerVariable.EARLIER_TOKEN_FILE: f"{pod.ACCESS_DIRECTORY}/{EARLIER_TOKEN}" if earlier else None,
            ControllerVariable.LOG_FORMAT: settings.log_format,
            # Compiled kernels are kept on the volume, so that a restarted controller is ready within seconds.
            ControllerVariable.KERNEL_CACHE: f"{pod.STATE_DIRECTORY}/numba",
            ControllerVariable.THREADS: None if spec.threads is None else str(spec.threads),
            "PYTHONPATH": pod.CONTROLLER_SOURCE_DIRECTORY if spec.source_ref else None,
        }
    )


def _learner_code(federation: Federation, edition: Edition) -> CodeMounts:
    """Return the volume and mount that give the controller a copy of the learners' code, if it needs one.

    The controller keeps this code with the models, and compares that of external sites with it. It never runs it.
    """
    has_sites = any(group.external for group in federation.spec.learner_groups)
    if edition.source is None or (federation.spec.parent is not None and not has_sites):
        return CodeMounts()
    return CodeMounts(
        volumes=[{"name": pod.LEARNER_CODE_VOLUME, "configMap": {"name": edition.source.name, "optional": True}}],
        mounts=[pod.mount(pod.LEARNER_CODE_VOLUME, pod.LEARNER_CODE_DIRECTORY, read_only=True)],
        import_path=pod.LEARNER_CODE_DIRECTORY,
    )


def _access_volume(owner: Owner, federation: Federation) -> Manifest:
    """Return the volume that puts the API token and the certificates into one folder, which the kubelet keeps up to
    date.
    """
    sources = [_secret_projection(names.token_secret(owner.name), {TOKEN_FILE: TOKEN_FILE})]
    if earlier := federation.spec.initial_model.federation:
        # Optional, because the controller reports it if there is no such federation.
        source = _secret_projection(names.token_secret(earlier), {TOKEN_FILE: EARLIER_TOKEN})
        sources.append({"secret": {**source["secret"], "optional": True}})
    tls = federation.spec.security.tls
    if tls.enabled:
        # The controller verifies clients with the issuer's root. Learners have the server's root.
        issuer = {CA_FILE: CA_FILE, CERTIFICATE_FILE: ISSUER_CERTIFICATE_FILE, KEY_FILE: ISSUER_KEY_FILE}
        server = {CERTIFICATE_FILE: CERTIFICATE_FILE, KEY_FILE: KEY_FILE}
        sources += [
            _secret_projection(names.server_secret(owner.name, tls), server),
            _secret_projection(names.issuer_secret(owner.name, tls), issuer),
        ]
    return {"name": pod.ACCESS_VOLUME, "projected": {"defaultMode": pod.SECRET_MODE, "sources": sources}}


def _secret_projection(secret: str, paths: Mapping[str, str]) -> Manifest:
    """Return a source of a projected volume. `paths` maps keys of the Secret to the names of their files."""
    items = [{"key": key, "path": path} for key, path in paths.items()]
    return {"secret": {"name": secret, "items": items}}


def _variables_from(federation: Federation) -> Manifest:
    """Return the container's `envFrom`. The last source of a variable takes precedence, and `env` over all of them."""
    sources = list(federation.spec.controller.env_from)
    tracking = federation.spec.tracking
    for part in (federation.spec.output, tracking.mlflow if tracking else None):
        if part is not None and part.secret_ref is not None:
            sources.append({"secretRef": {"name": part.secret_ref.name}})
    return {"envFrom": sources} if sources else {}


def _probe(path: str, period: int, failures: int) -> Manifest:
    return {
        "httpGet": {"path": path, "port": "http"},
        "periodSeconds": period,
        "timeoutSeconds": 5,
        "failureThreshold": failures,
    }
