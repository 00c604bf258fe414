"""The copy of the operator's pull secrets for a federation. A pod can only use Secrets of its own namespace."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, stamped
from metisfl_operator.resources.secrets import secret


def pull_secrets(owner: Owner, manifests: Iterable[Manifest], credentials: Mapping[str, Any]) -> list[Manifest]:
    """Return the pull secret in a list, which is empty if no StatefulSet among `manifests` uses it.

    `credentials` maps each registry to its credentials.
    """
    name = names.pull_secret(owner.name)
    pod_specs = (manifest["spec"]["template"]["spec"] for manifest in manifests if manifest["kind"] == "StatefulSet")
    if not any({"name": name} in pod.get("imagePullSecrets", ()) for pod in pod_specs):
        return []
    return [pull_secret(owner, credentials)]


def pull_secret(owner: Owner, credentials: Mapping[str, Any]) -> Manifest:
    name = names.pull_secret(owner.name)
    content = {".dockerconfigjson": json.dumps({"auths": credentials}, sort_keys=True).encode()}
    return stamped({**secret(owner, name, content), "type": "kubernetes.io/dockerconfigjson"}, owner)
