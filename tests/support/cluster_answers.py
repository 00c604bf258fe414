"""What an API server answers about a Federation."""

import json
from typing import Any

from tests.support.scripted_api_server import Answer

COLLECTION = "/apis/metisfl.dev/v1alpha1/namespaces/lab/federations"
OBJECT = f"{COLLECTION}/digits"
PROXY = "/api/v1/namespaces/lab/services/http:digits-controller:http/proxy/v1"
GROUPS = [{"name": "silo"}, {"name": "hospital-b", "external": True, "maxLearners": 4}]


def federation(*conditions: tuple[str, str, str, str], **spec: Any) -> dict[str, Any]:
    return {
        "apiVersion": "metisfl.dev/v1alpha1",
        "kind": "Federation",
        "metadata": {
            "name": "digits",
            "namespace": "lab",
            "uid": "0a1b2c3d-0000",
            "creationTimestamp": "2024-05-01T09:00:00Z",
        },
        "spec": {
            "learner": {"entrypoint": "pkg.mod:Class"},
            "learnerGroups": GROUPS,
            "termination": {"maxRounds": 10},
            "security": {"tls": {"mode": "Disabled"}},
            **spec,
        },
        "status": {
            "currentRound": 3,
            "learners": {"desired": 2, "ready": 1, "participating": 1, "summary": "1/2"},
            "metrics": [{"name": "accuracy", "value": "0.91"}],
            "result": {"metrics": [{"name": "accuracy", "value": "0.91"}]},
            "endpoint": "digits-controller.lab.svc:50051",
            "conditions": [
                {"type": kind, "status": holds, "reason": reason, "message": message}
                for kind, holds, reason, message in conditions
            ],
        },
    }


SERVING = ("ControllerAvailable", "True", "Serving", "Serving")


def answer(document: Any) -> Answer:
    return 200, {"Content-Type": "application/json"}, json.dumps(document).encode()
