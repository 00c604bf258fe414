"""The platforms that images are built for, such as linux/amd64."""

import argparse
import platform
from collections.abc import Iterable

SUPPORTED = ("linux/amd64", "linux/arm64")
"""The platforms for which the pinned packages exist."""

USUAL = "linux/amd64"

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "arm64/v8": "arm64"}


def parse(text: str) -> list[str]:
    """Return the platforms in a list such as "linux/amd64,arm64". Raises ArgumentTypeError."""
    platforms = sorted({_named(word.strip()) for word in text.split(",")})
    if not set(platforms) <= set(SUPPORTED):
        raise argparse.ArgumentTypeError(f"images cannot be built for {text!r}; name {' or '.join(SUPPORTED)}, or both")
    return platforms


def of_nodes(architectures: Iterable[str]) -> list[str]:
    """Return the supported platforms of Linux nodes with these architectures."""
    return sorted({_named(architecture) for architecture in architectures} & set(SUPPORTED))


def native() -> str:
    """Return the platform that this machine builds for without an emulator."""
    return _named(platform.machine())


def _named(text: str) -> str:
    architecture = text.removeprefix("linux/")
    return f"linux/{_ARCHITECTURES.get(architecture, architecture)}"
