"""Federation files and bundles in the forms that editors, shells and spreadsheets save them in."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from metisfl.spec import load_federation
from metisfl_driver.bundle import bundle_yaml, read_bundle
from tests.unit.cli.bundles import TLS, bundle

FEDERATION = Path(__file__).parents[3] / "examples" / "own-learner" / "federation.yaml"
FORMS: dict[str, Callable[[str], bytes]] = {
    "with a byte-order mark": lambda text: text.encode("utf-8-sig"),
    "by PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16 without a mark": lambda text: text.encode("utf-16-le"),
    "by an old Mac": lambda text: text.replace("\n", "\r").encode(),
    "with line ends of both kinds": lambda text: text.replace("\n", "\r\n", 5).encode(),
    "with spaces after keys": lambda text: text.replace(":\n", ":  \n").encode(),
    "with blank lines around": lambda text: f"\n \n{text}\n\n  \n".encode(),
    "without a final line end": lambda text: text.rstrip().encode(),
    "as a document among empty ones": lambda text: f"---\n---\n{text}---\n".encode(),
    "with accents in a comment": lambda text: f"# für alle Ärzte ≥ 3\n{text}".encode(),
}


@pytest.mark.parametrize(
    ("text", "read"),
    [(FEDERATION.read_text(), load_federation), (bundle_yaml(bundle(tls=TLS)), read_bundle)],
    ids=["federation", "bundle"],
)
@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_same(form: str, text: str, read: Callable[[Path], Any], tmp_path: Path) -> None:
    clean, saved = tmp_path / "clean.yaml", tmp_path / "saved.yaml"
    clean.write_text(text)
    saved.write_bytes(FORMS[form](text))
    assert read(saved) == read(clean)
