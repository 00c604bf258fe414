"""A project as people have it."""

from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: clinic}
spec:
  learner: {entrypoint: "learner:Clinic"}
  learnerGroups: [{name: a}]
"""

Write = Callable[[Mapping[str, str | bytes]], Path]


@pytest.fixture
def project(tmp_path: Path) -> Write:
    """Writes a Federation, a learner and these files to a folder, and returns the folder."""

    def write(files: Mapping[str, str | bytes]) -> Path:
        folder = tmp_path / "clinic"
        for name, content in {"federation.yaml": FEDERATION, "learner.py": "import json\n", **files}.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(content.encode() if isinstance(content, str) else content)
        return folder

    return write
