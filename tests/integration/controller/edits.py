"""Edits the spec of a controller that is running."""

import json
from pathlib import Path
from typing import Any


def edit(folder: Path, **spec: Any) -> None:
    """As a kubelet does it: never seen half-written."""
    path, unfinished = folder / "federation.json", folder / "unfinished"
    document = json.loads(path.read_text())
    document["spec"].update(spec)
    unfinished.write_text(json.dumps(document))
    unfinished.replace(path)
