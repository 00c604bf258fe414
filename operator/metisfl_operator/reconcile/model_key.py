"""Checks that the Secret with the model key exists, which only the pods of learners and evaluators mount."""

from metisfl.federation.names import MODEL_KEY_ENTRY, create_key_secret_command, mounted_key_secret
from metisfl.spec import Federation
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources.metadata import Owner


def model_key_problem(kube: Kube, owner: Owner, federation: Federation) -> Problem | None:
    """Return a problem if learners need the model key and its Secret is missing or incomplete, or else None.

    Raises KubeError.
    """
    name = mounted_key_secret(federation)
    if name is None:
        return None
    secret = kube.peek("Secret", owner.namespace, name)
    if secret is not None and (secret.get("data") or {}).get(MODEL_KEY_ENTRY):
        return None
    what = "does not exist" if secret is None else f"has no entry '{MODEL_KEY_ENTRY}', so delete it"
    command = create_key_secret_command(name, owner.namespace)
    words = f"{what}; learners need the model key in it, which `metisfl key new` makes: {command}"
    return Problem(Reason.MODEL_KEY_MISSING, f"Secret {name}", words)
