"""A local federation whose groups have aggregators."""

from typing import Any

import yaml

from tests.support.local_runs import REAL_FEDERATION
from tests.support.no_masks import declining_masks


def federation(*groups: dict[str, Any], rounds: int, privacy: dict[str, Any] | None = None, **parameters: str) -> str:
    document = yaml.safe_load(REAL_FEDERATION)
    spec = document["spec"]
    spec["learnerGroups"], spec["termination"] = list(groups), {"maxRounds": rounds}
    spec["learner"]["parameters"] = parameters
    spec["controller"], spec["privacy"] = {"keepVersions": 100}, privacy or {}
    return str(yaml.safe_dump(document | {"spec": declining_masks(spec)}))
