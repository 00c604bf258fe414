"""Opens the web page for `--open`."""

import os
import sys
import webbrowser
from collections.abc import Mapping


def open_page(address: str) -> str:
    """Open an address in the user's browser. Returns why this is not possible; empty if it worked."""
    if not _has_desktop(os.environ, sys.platform):
        return "there is no desktop to open a browser on"
    return "" if webbrowser.open(address) else "no browser was found"


def _has_desktop(environment: Mapping[str, str], platform: str) -> bool:
    """Whether a browser can open a window. Otherwise, Python would start one in the terminal with the progress."""
    if not platform.startswith("linux"):
        return True
    return any(environment.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"))
