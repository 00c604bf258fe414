"""Asks a user's rule, before a study starts, which values it gives to the sites in round 1.

The rule runs in a child process, so that its imports and its output do not reach the command that asks. That command
works without an answer, so it waits only briefly for one.
"""

import json
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from metisfl.extensions.instructions import instruction_for, instructs
from metisfl.extensions.loading import AGGREGATION, ExtensionError, load
from metisfl.host.search_path import put_standard_library_first
from metisfl.spec import FederationSpec
from metisfl.spec.custom import CustomAggregationSpec
from metisfl.time_limits import LONG_WORK_SECONDS


def first_values(spec: FederationSpec, folder: Path, embedded: Mapping[str, str]) -> dict[str, list[str]]:
    """Return the names of the values that each external group gets in round 1, by the group's name.

    The result is empty unless the rule defines `instruct`. The rule is imported from the `embedded` files of a
    ConfigMap, from `folder`, or from the installed packages. Raises ExtensionError if it cannot be asked.
    """
    if (custom := spec.aggregation.custom) is None:
        return {}
    groups = [group.name for group in spec.learner_groups if group.external]
    question = {"rule": custom.model_dump_json(), "groups": groups}
    names: dict[str, list[str]] | str = ask_child(__name__, custom.entrypoint, question, folder, embedded)
    if isinstance(names, str):
        raise ExtensionError(names)
    return names


def _names_by_group(question: Mapping[str, Any]) -> dict[str, list[str]] | str:
    """Return what `first_values` does, or the reason why the rule cannot be asked."""
    custom = CustomAggregationSpec.model_validate_json(question["rule"])
    groups = question["groups"]
    try:
        rule = load(AGGREGATION, custom)
        if not instructs(rule):
            return {}
        instructions = {group: instruction_for(f"{group}-0", rule, custom, 0, {}, {}) for group in groups}
    except ExtensionError as error:
        return str(error)
    return {group: [value.name for value in instruction.values] for group, instruction in instructions.items()}


def ask_child(
    module: str, entrypoint: str, question: Mapping[str, Any], folder: Path, embedded: Mapping[str, str]
) -> Any:
    """Run a module that calls `answer_parent` in a child process, which can import `entrypoint`, and return its answer.

    Raises ExtensionError if there is none.
    """
    with TemporaryDirectory() as source, TemporaryDirectory() as exchange:
        answer = Path(exchange, "answer.json")
        for name, text in embedded.items():
            Path(source, name).write_text(text, encoding="utf-8")
        place = {"entrypoint": entrypoint, "folders": [source, str(folder.absolute())], "answer": str(answer)}
        try:
            subprocess.run(
                [sys.executable, "-B", "-P", "-m", module],
                input=json.dumps({**question, **place}).encode(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                timeout=LONG_WORK_SECONDS,
                check=False,
            )
            return json.loads(answer.read_bytes())
        except (subprocess.TimeoutExpired, OSError, ValueError) as error:
            raise ExtensionError(f"{entrypoint} has not answered") from error


def answer_parent(answer: Callable[[Mapping[str, Any]], object]) -> None:
    """In the process of `ask_child`, answer its question, which also has the key `entrypoint`."""
    question = json.load(sys.stdin)
    sys.path[:0] = question["folders"]
    put_standard_library_first(question["entrypoint"])
    Path(question["answer"]).write_text(json.dumps(answer(question)), encoding="utf-8")


if __name__ == "__main__":
    answer_parent(_names_by_group)
