"""Decides what an export has of the code that a run has kept. Pure.

Up to release 0.11.0, a run kept all Python files of its project, and did not record which of them it needed. An export
may be the only backup of a model, so a module stays unless nothing suggests that the model needs it.
"""

import re

from metisfl.project.file_rules import has_secret
from metisfl.project.modules import files_of, imported_files, possibly_imported
from metisfl.user_code.code_digest import is_built_in
from metisfl.user_code.kept_code import CodeCopy, CodeFiles


def for_export(copy: CodeCopy) -> CodeCopy:
    """Return the copy without secrets, and without modules that are not the study's own. Its digest stays."""
    code = copy.code
    if code.is_selected:
        return copy
    imported = imported_files(files_of(copy.entrypoint), code.files.get, [code.script])
    if any(has_secret(name, content) for name, content in imported.items()):
        return copy.model_copy(update={"code": CodeFiles(sha256=code.sha256)})

    # A library such as Hydra imports what the settings name.
    texts = [content.decode(errors="replace") for content in code.settings.values()]
    texts += [value for parameters in copy.parameters.values() for value in parameters.values()]
    named = [file for text in texts for word in set(re.findall(r"[\w.]+", text)) for file in files_of(word)]
    needed = imported_files([*imported, *named], code.files.get, [code.script]) if named else imported

    has_unknown_script = is_built_in(copy.entrypoint) and not code.script
    names = code.files.keys() if has_unknown_script else {*needed, *possibly_imported(code.files, needed)}
    files = {name: content for name, content in code.files.items() if name in names and not has_secret(name, content)}
    settings = {name: content for name, content in code.settings.items() if not has_secret(name, content)}
    return copy.model_copy(update={"code": code.model_copy(update={"files": files, "settings": settings})})
