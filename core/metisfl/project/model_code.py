"""Keeps the code beside the model that a site has received, so that `metisfl predict` works on that folder."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from metisfl.host.files import regular_file, write_private
from metisfl.project.file_rules import MAX_BYTES
from metisfl.project.listing import ALL_MODULES
from metisfl.project.study import kept_from
from metisfl.sites.outcome import CODE_FILE
from metisfl.spec import FederationSpec, LearnerGroup
from metisfl.spec.learner import LearnerSpec
from metisfl.user_code.kept_code import CodeCopy, CodeFiles, CodeHistory

_SITE = "site"


def keep_code(
    output: Path,
    entrypoint: str,
    parameters: Mapping[str, str],
    code: CodeFiles | Sequence[Path],
    command: Sequence[str] = (),
    trained_sha256: str = "",
) -> None:
    """Write CODE_FILE. `code` has the files, or the folders in which to find them. Raises OSError.

    `trained_sha256` is the digest that the code had when it was imported, by which a later edit is noticed.
    """
    # The site knows only this part of the spec, and its own parameters need not be valid in one. It has no list of
    # files, so it keeps all modules, of which an export chooses.
    learner = LearnerSpec.model_construct(
        entrypoint=entrypoint, command=list(command) or None, files=[ALL_MODULES], parameters=dict(parameters)
    )
    spec = FederationSpec.model_construct(learner=learner, learner_groups=[LearnerGroup(name=_SITE)])
    files = code if isinstance(code, CodeFiles) else kept_from(spec, code)[0]
    files = files.model_copy(update={"is_selected": False})
    joined = [(_SITE, 1, trained_sha256)] if trained_sha256 else []
    history = CodeHistory(copies={1: CodeCopy.of(spec, files)}, joined=joined)
    write_private(output / CODE_FILE, history.model_dump_json(by_alias=True, exclude_none=True).encode())


def kept_settings(folder: Path) -> tuple[dict[str, str], str]:
    """Return the parameters and the digest that a confined learner has passed to `keep_code`, or empty ones."""
    try:
        with regular_file(folder / CODE_FILE) as file:
            history = CodeHistory.model_validate_json(file.read(2 * MAX_BYTES))
        return history.copies[1].parameters[_SITE], min(history.digests_of(None), default="")
    except OSError, ValueError, KeyError:
        return {}, ""
