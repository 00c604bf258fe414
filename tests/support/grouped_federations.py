"""A Federation whose groups have aggregators."""

from typing import Any

from metisfl.spec import Federation, parse_federation


def federation(*groups: dict[str, Any], **spec: Any) -> Federation:
    return parse_federation(
        {
            "apiVersion": "metisfl.dev/v1alpha1",
            "kind": "Federation",
            "metadata": {"name": "whole"},
            "spec": {
                "learner": {"entrypoint": "m:C", "parameters": {"a": "1", "b": "1"}},
                "learnerGroups": list(groups),
                **spec,
            },
        }
    )
