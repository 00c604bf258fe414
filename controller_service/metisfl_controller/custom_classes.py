"""Loads all of the user's classes that the controller runs: its rule, its selection and its analyses."""

import hashlib
import inspect
from functools import cache
from pathlib import Path

from metisfl.extensions.analysis import AnalysisError
from metisfl.extensions.loading import AGGREGATION, SELECTION, ExtensionError, load
from metisfl.spec import FederationSpec
from metisfl.user_code.entrypoints import CodeError
from metisfl_analyses.building import build_analysis


def load_all(spec: FederationSpec) -> dict[str, str]:
    """Import the user's classes that the controller runs, and return the SHA-256 of their files by entrypoint.

    Raises ExtensionError.
    """
    digests = {}
    if rule := spec.aggregation.custom:
        digests[rule.entrypoint] = _file_digest(load(AGGREGATION, rule))
    if selection := spec.selection.custom:
        digests[selection.entrypoint] = _file_digest(load(SELECTION, selection))
    for entry in spec.analyses or ():
        if entry.entrypoint in spec.controller_entrypoints:
            assert spec.derived_table is not None
            try:
                analysis = build_analysis(entry, spec.derived_table, masked=False)
                digests[entry.entrypoint] = _file_digest(type(analysis))
            except (AnalysisError, CodeError) as error:
                raise ExtensionError(str(error)) from error
    return digests


@cache
def _file_digest(found: type) -> str:
    """The SHA-256 of a class's file; empty if it has none. It is cached, because the file may change after import."""
    try:
        return hashlib.sha256(Path(inspect.getfile(found)).read_bytes()).hexdigest()
    except OSError, TypeError:
        return ""
