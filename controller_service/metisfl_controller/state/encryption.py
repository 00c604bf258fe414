"""What the controller knows about encrypted versions: their scheme, and the fingerprint of the learners' key."""

from collections.abc import Mapping
from dataclasses import dataclass

from metisfl.schemes import Scheme
from metisfl.wire.encrypted import EncryptedModel, encrypted_layout, encryption_in
from metisfl.wire.layout import Layout

_KEY_FINGERPRINT = "metisfl.key_fingerprint"
"""The key of the fingerprint in the metadata of version 0, which is not encrypted, but determines the key of all later
versions."""


@dataclass
class StoredEncryption:
    """The encryption of a federation's versions. `key_fingerprint` is empty until a learner has joined."""

    scheme: Scheme
    key_fingerprint: str = ""

    def file_of(self, version: int, layout: Layout, ties: Mapping[str, str]) -> tuple[Layout, dict[str, str]]:
        """The layout and the additional metadata for the file of a version of this model."""
        if version == 0:
            return layout, {_KEY_FINGERPRINT: self.key_fingerprint}
        encrypted_model = EncryptedModel(self.scheme, self.key_fingerprint, layout, ties)
        return encrypted_layout(self.scheme, layout), encrypted_model.metadata

    def restore(self, version: int, metadata: Mapping[str, str]) -> None:
        """Read the key's fingerprint from a version's metadata. Raises ValueError if the version has another scheme."""
        if version == 0:
            self.key_fingerprint = metadata.get(_KEY_FINGERPRINT, "")
            return
        encrypted_model = encryption_in(metadata)
        if encrypted_model is None or encrypted_model.scheme is not self.scheme:
            raise ValueError(
                f"it is not encrypted for {self.scheme}; start a new federation with the model as its initialModel"
            )
        self.key_fingerprint = encrypted_model.key_fingerprint
