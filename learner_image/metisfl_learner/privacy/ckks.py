"""The learner's part in CKKS: encrypts its weighted model, and decrypts the controller's sum."""

from metisfl.encryption.ckks.models import decrypt_model, encrypt_model
from metisfl.encryption.keys import ModelKey
from metisfl.host.extras import CKKS, lacking
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer, Layout
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.encryption import Encrypted
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.terms import Terms
from metisfl_learner.updates.results import Result


class Ckks(Encrypted):
    """The protection for secure aggregation of type Ckks."""

    def __init__(self, key: ModelKey, terms: Terms) -> None:
        """Raises FatalError if TenSEAL is not installed."""
        if problem := lacking("ckks", *CKKS):
            raise FatalError(ExitCode.SETTINGS, f"privacy.secureAggregation.type Ckks {problem}")
        super().__init__(key, terms)

    def encrypt(self, result: Result, layout: Layout) -> Buffer:
        weight = int(self.weight(result.report))
        return encrypt_model(self._key, result.content.buffers[0], layout, weight, result.produces, result.task_id)

    def decrypt(self, content: Buffer, version: int, layout: Layout) -> Buffer:
        return decrypt_model(self._key, content, layout, version)

    def for_sums(self) -> Masks:
        """Return masks for the sums of statistics. The controller must read these sums, so they cannot be encrypted."""
        assert self._terms.encryption is not None
        required = pb.SecureAggregation(min_contributors=self._terms.encryption.min_contributors)
        return Masks(required, threads=1, warn=lambda *_, **__: None)
