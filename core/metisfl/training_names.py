"""How the settings of a Flower app correspond to the fields and the parameters of a Federation."""

import json
from collections.abc import Iterable
from contextlib import suppress

FIELDS = {
    "local-epochs": "epochs",
    "batch-size": "batch_size",
    "learning-rate": "learning_rate",
    "lr": "learning_rate",
    "proximal-mu": "proximal_mu",
}
"""The attribute of a TrainingSpec or TrainingTask for each name."""


def field_named(name: str) -> str | None:
    """Return the attribute that a name with hyphens or underscores stands for, or None."""
    return FIELDS.get(name.replace("_", "-"))


def setting_named(name: str) -> str:
    """Return a name that is the same for all spellings of a setting."""
    return field_named(name) or name.replace("_", "-")


def is_number_of_rounds(name: str, app: Iterable[str]) -> bool:
    """Return whether a setting stands for `termination.maxRounds`. `app` has the names of the app's settings."""
    asked, *of_app = (each.rpartition(".")[2].replace("_", "-") for each in (name, *app))
    return asked == "num-server-rounds" or (asked == "num-rounds" and "num-server-rounds" not in of_app)


def parameter_value(text: str, replaced: object = None) -> bool | int | float | str:
    """Return a parameter with the type that it would have in a pyproject.toml. If it replaces a text, it is one."""
    if not isinstance(replaced, str):
        with suppress(ValueError):
            value = json.loads(text)
            if isinstance(value, bool | int | float):
                return value
    return text
