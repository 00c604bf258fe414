"""Ties a private project to the form from which `metisfl new` has written it, by a comment in its Federation file.

A private run cannot report a misspelt category. It must not spend its budget if the user has corrected only the form.
"""

import hashlib
import re
from pathlib import Path

from metisfl.host.files import TextError, read_text
from metisfl.spec import SpecError

FORM_FILE = "public-facts.yaml"

_COMMENT = f"# Written from {FORM_FILE}, whose answers had the digest "


def comment_on(form: Path) -> str:
    """Return the line that records the answers in a form. Raises OSError and TextError."""
    lines = (" ".join(line.split()) for line in read_text(form).splitlines())
    answers = "\n".join(line for line in lines if line and not line.startswith("#"))
    return f"{_COMMENT}{hashlib.sha256(answers.encode()).hexdigest()[:10]}.\n"


def check_form(file: Path) -> None:
    """Raise SpecError if the form beside a Federation file was edited after that file was written. Raises OSError."""
    form = file.with_name(FORM_FILE)
    if not form.is_file():
        return
    try:
        recorded = re.search(rf"^{re.escape(_COMMENT)}.*\n", read_text(file), re.MULTILINE)
        is_edited = recorded is not None and recorded[0] != comment_on(form)
    except TextError as error:
        raise SpecError([f"{FORM_FILE}: {error}"]) from error
    if is_edited:
        problem = (
            f"{FORM_FILE} was edited after this file was written from it. To apply the edit, remove this file, and "
            f"repeat `metisfl new`. To keep this file as it is, remove {FORM_FILE}"
        )
        raise SpecError([problem])
