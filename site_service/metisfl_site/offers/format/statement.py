"""What a study says about itself, in annotations of its Federation. The digest of an offer covers it."""

from typing import Annotated

from pydantic import StringConstraints, ValidationError

from metisfl.spec import Federation
from metisfl.spec.fields import SpecModel
from metisfl_site.offers import OfferError

PREFIX = "study.metisfl.dev/"

_LABELS = {"purpose": "purpose", "investigator": "investigator", "contact": "contact", "ethics_reference": "ethics"}
_MAX_CHARACTERS = 2000
_Text = Annotated[str, StringConstraints(strip_whitespace=True, min_length=1, max_length=_MAX_CHARACTERS)]


class Statement(SpecModel):
    purpose: _Text | None = None
    investigator: _Text | None = None
    contact: _Text | None = None
    ethics_reference: _Text | None = None

    def rows(self) -> list[tuple[str, str]]:
        """The label and the text of each field that is set, on one line."""
        texts = {label: getattr(self, name) for name, label in _LABELS.items()}
        return [(label, " ".join(text.split())) for label, text in texts.items() if text]


def statement_of(federation: Federation) -> Statement | None:
    """Return the statement in a Federation's annotations, or None if it has none. Raises OfferError."""
    annotations = (federation.metadata.model_extra or {}).get("annotations") or {}
    given = {key.removeprefix(PREFIX): value for key, value in annotations.items() if key.startswith(PREFIX)}
    try:
        return Statement.model_validate(given) if given else None
    except ValidationError as error:
        raise OfferError(
            f"the annotation {PREFIX}{error.errors()[0]['loc'][0]} cannot be offered; purpose, investigator, contact "
            f"and ethicsReference can, each as text of 1 to {_MAX_CHARACTERS} characters; put a number in quotes"
        ) from error
