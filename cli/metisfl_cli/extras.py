"""Checks for optional packages that a command needs."""

import click

from metisfl.host.extras import lacking


def require(extra: str, *modules: str) -> None:
    """Raise a ClickException that names the extra to install if one of its modules is missing."""
    if problem := lacking(extra, *modules):
        raise click.ClickException(f"this command {problem}")
