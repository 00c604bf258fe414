"""Asks a study's learner class, in a child process and without data, whether it can take gradient steps."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from metisfl.extensions.foresight import answer_parent, ask_child
from metisfl.extensions.loading import ExtensionError


def may_take_gradient_steps(entrypoint: str, folder: Path, embedded: Mapping[str, str]) -> bool:
    """Return False if the class rules out the steps. Its model still can. Raises ExtensionError if it cannot be asked.

    The class is imported from the `embedded` files of a ConfigMap, from `folder`, or from the installed packages.
    """
    answer: bool | str = ask_child(__name__, entrypoint, {}, folder, embedded)
    if isinstance(answer, str):
        raise ExtensionError(answer)
    return answer


def _answer(question: Mapping[str, Any]) -> bool | str:
    from metisfl_learner.user_code.loading import EntrypointError, load_class

    try:
        return load_class(question["entrypoint"])._may_take_gradient_steps()
    except EntrypointError as error:
        return str(error)


if __name__ == "__main__":
    answer_parent(_answer)
