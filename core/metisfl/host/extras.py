"""Which optional packages are installed."""

from __future__ import annotations

from importlib.util import find_spec

LOCAL = ("fastapi", "uvicorn", "numba", "prometheus_client", "threadpoolctl")
"""Modules that a controller and learners on this machine need."""


def lacking(extra: str, *modules: str) -> str | None:
    """`requires …, which is not installed; install …` if a module of an extra is missing."""
    missing = [module for module in modules if find_spec(module) is None]
    if not missing:
        return None
    return (
        f"requires {', '.join(missing)}, which is not installed; install metisfl-operator[{extra}]:\n"
        f"  pip install 'metisfl-operator[{extra}]'"
    )
