"""The folder for what outlasts a user's runs."""

from collections.abc import Mapping
from pathlib import Path


def state_folder(environment: Mapping[str, str]) -> Path | None:
    """Return `metisfl` in the user's folder for state, or None if there is no home directory."""
    state_home = Path(environment.get("XDG_STATE_HOME", ""))
    if state_home.is_absolute():
        return state_home / "metisfl"
    home = environment.get("HOME")
    return Path(home).absolute() / ".local" / "state" / "metisfl" if home else None
