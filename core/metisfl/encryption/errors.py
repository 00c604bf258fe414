"""The exception that all encryption schemes raise."""


class EncryptionError(ValueError):
    """A model cannot be encrypted, or encrypted bytes are not what they should be. The message contains no values."""
