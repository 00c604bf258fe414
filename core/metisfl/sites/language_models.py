"""Recognises a study that fine-tunes a language model, so that a site can decide about it before any code runs."""

from collections.abc import Container

_PARAMETERS = ("base", "checksum", "maxLength")

REPEATS_TEXTS = "a language model can repeat its training texts word for word, and masks do not prevent that"


def has_language_model(parameters: Container[str]) -> bool:
    """Return whether the parameters have all of those without which `ChatLearner` loads no model."""
    return all(name in parameters for name in _PARAMETERS)
