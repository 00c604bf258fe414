"""Validates a document against a model, either as strictly as the API server or as people write it."""

import json
import re
from collections.abc import Mapping
from functools import reduce
from operator import getitem
from typing import Any

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails

from metisfl.spec.fields import DECIMAL_PATTERNS
from metisfl.spec.problems import SpecError, problems_of
from metisfl.spec.reading.documents import plain
from metisfl.spec.reading.typed import typed_at

_WITH_POINT = re.compile(r"-?([0-9]+\.[0-9]*|\.[0-9]+)([eE][-+]?[0-9]+)?")


def validate[M: BaseModel](model: type[M], document: Mapping[str, Any], *, needs_quotes: bool) -> M:
    """Convert a document with keys in camelCase. Raises SpecError.

    Kubernetes objects store real numbers as text. Without `needs_quotes`, a number or a boolean in a text field becomes
    the text that was typed, so `1.10` and `007` keep their zeros.
    """
    values = plain(document)
    while True:
        try:
            return model.model_validate_json(json.dumps(values), strict=True, by_alias=True, by_name=False)
        except ValidationError as error:
            texts_by_location = {}
            for problem in error.errors():
                if text := _text_for(problem, document):
                    texts_by_location[problem["loc"]] = text
            if needs_quotes or not texts_by_location:
                raise SpecError(problems_of(error, model, document)) from error

        # Replace those values with their text, and validate again.
        for (*parents, key), text in texts_by_location.items():
            container = reduce(getitem, parents, values)
            container[key] = text


def _text_for(problem: ErrorDetails, document: Mapping[str, Any]) -> str | None:
    """Return the text to try in place of a number or boolean that validation has refused, or None if there is none."""
    value = problem["input"]
    pattern = problem.get("ctx", {}).get("pattern")
    if problem["type"] == "string_type" and isinstance(value, int | float):
        return typed_at(document, problem["loc"])
    if pattern in DECIMAL_PATTERNS and _WITH_POINT.fullmatch(value):
        # The schema has neither the form .5, nor room for all digits of a float that Python has computed.
        forms = (f"{float(value):.12g}", f"{float(value):.12e}")
        return next((text for text in forms if re.fullmatch(pattern, text)), None)
    return None
