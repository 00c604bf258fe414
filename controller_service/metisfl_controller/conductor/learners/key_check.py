"""Makes sure that all learners of a federation with encrypted models have the same model key.

The controller only sees fingerprints. The key of the first learner that joins is the federation's, and version 0
records it. Until then, it only holds while a learner with that key is present, so that a mistake can be corrected.
"""

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.registry import Registry

_HOW = "pass it with `metisfl join --key FILE`, or in METISFL_MODEL_KEY_FILE"


def key_refusal(request: pb.JoinRequest, model_format: ModelFormat, registry: Registry) -> str | None:
    """Return why a learner cannot join with its key, or without one, or None if it can."""
    if not model_format.transport.scheme.facts.encrypted:
        return None
    learner_key = request.key_fingerprint[:64]
    federation_key = model_format.key_fingerprint
    name = f"{request.group}-{request.ordinal}"
    if model_format.layout is None and not registry.has_others_than(name):
        # Before version 0, a key is only binding while another learner is present.
        federation_key = ""

    if not learner_key:
        key_in_words = f"the model key {federation_key}" if federation_key else "its model key"
        return f"models are encrypted, and this learner has no key: get {key_in_words} from another site, and {_HOW}"
    if federation_key and learner_key != federation_key:
        return (
            f"this learner has the model key {learner_key}, and the federation's is {federation_key}: get that one "
            f"from another site, and {_HOW}"
        )
    return None


def adopt_key(request: pb.JoinRequest, model_format: ModelFormat) -> None:
    """Make the key of a learner the federation's, after it has joined without a `key_refusal`."""
    model_format.take_key(request.key_fingerprint[:64])
