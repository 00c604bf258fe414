"""The request with which a command asks the operator how to start a pod in a namespace. Pure.

A team member cannot read the operator's Deployment, and a new namespace has no copy of its pull secrets. So the command
creates a Federation with a special `managedBy`, which never gets pods. The operator adds its `PodSettings` as an
annotation, and copies the pull secrets for it. Because the request is a Federation, only those get the credentials who
could also get them by training.
"""

from metisfl.spec import API_GROUP, API_VERSION, KIND
from metisfl_operator.resources.metadata import Manifest

_MANAGER = f"{API_GROUP}/command"


def settings_request(name: str) -> Manifest:
    """Return a request. The rest of its spec is the least that the schema accepts."""
    spec = {"managedBy": _MANAGER, "learner": {"entrypoint": "unused:Unused"}, "learnerGroups": [{"name": "unused"}]}
    return {"apiVersion": f"{API_GROUP}/{API_VERSION}", "kind": KIND, "metadata": {"name": name}, "spec": spec}


def is_settings_request(federation: Manifest) -> bool:
    return bool(federation.get("spec", {}).get("managedBy") == _MANAGER)
