"""A model file, and the paths at which a cluster serves it."""

import hashlib

from tests.support.scripted_api_server import Answer

MODEL = b"\x01\x02weights" * 50_000
OBJECT = "/apis/metisfl.dev/v1alpha1/namespaces/{}/federations/digits"
PROXY = "/api/v1/namespaces/{}/services/http:digits-controller:http/proxy/v1/models/{}"


def model(digest: str = hashlib.sha256(MODEL).hexdigest()) -> Answer:
    return 200, {"Content-Type": "application/octet-stream", "X-Metisfl-Sha256": digest}, MODEL
