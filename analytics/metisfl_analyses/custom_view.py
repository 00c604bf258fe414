"""The values that a user's analysis has returned. Pure."""

import json
from collections.abc import Iterator

from metisfl.api.analyses import (
    CustomResult,
)
from metisfl.api.views import (
    Block,
    Listing,
    Note,
)
from metisfl_analyses.presenting import (
    Rows,
)

_MAX_VALUE_CHARACTERS = 200


def heading(result: CustomResult) -> str:
    return "what the analysis has returned"


def blocks(result: CustomResult) -> Iterator[Block]:
    yield Listing(text=json.dumps(result.values, ensure_ascii=False, indent=2))
    for key, value in result.values.items():
        text = json.dumps(value, ensure_ascii=False)
        if len(text) > _MAX_VALUE_CHARACTERS:
            text = f"{text[:_MAX_VALUE_CHARACTERS]}…"
        yield Note(text=f"{key}: {text}", replaces_figure=True)


def files(result: CustomResult) -> Iterator[tuple[str, Rows]]:
    yield "", [{"name": name, "value": value} for name, value in result.values.items()]
