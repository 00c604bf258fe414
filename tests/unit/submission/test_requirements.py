"""Requirements are pinned at submission, and a pod's init container installs exactly these versions."""

from __future__ import annotations

import base64
import subprocess
from importlib.metadata import version
from pathlib import Path

import pytest

from metisfl import workspace
from metisfl.submission import NeedsImageError, SubmissionError
from metisfl.submission.objects import Submission
from metisfl.submission.project import Project
from metisfl.submission.requirements import pin
from tests.package_index import write_wheel
from tests.unit.submission.conftest import Write

TEXT = (
    "# for the server\nHTTPX >= 0.20 \\\n  ; python_version > '3'  # why\n\n-r more/base.txt\nmetisfl-operator[torch]\n"
)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_installed_versions_are_pinned_with_their_dependencies(project: Write, encoding: str) -> None:
    files = {"requirements.txt": TEXT.replace("\n", "\r\n").encode(encoding), "more/base.txt": "--pre\nclick"}
    pinned = pin(project(files) / "requirements.txt")
    httpx = f'HTTPX=={version("httpx")}; python_version > "3"'
    assert pinned.requirements == ["--pre", httpx, f"click=={version('click')}"]
    assert {name: pinned.dependencies[name] for name in ("httpcore", "h11")} == {
        name: version(name) for name in ("httpcore", "h11")
    }
    assert not {"httpx", "h2"} & pinned.dependencies.keys(), "h2 is only in an extra"


@pytest.mark.parametrize(
    ("line", "error", "words"),
    [
        ("-e .", NeedsImageError, "line 1: pods cannot install a folder"),
        ("tool @ git+https://example.test/tool", NeedsImageError, "a repository"),
        ("--index-url https://me:secret@example.test/simple", SubmissionError, "contains credentials"),
        ("numpy = 2", SubmissionError, "line 1: 'numpy = 2' is not a requirement"),
        ("metisfl", SubmissionError, "another program"),
        ("-r requirements.txt", SubmissionError, "includes itself"),
        ("-r absent.txt", SubmissionError, "absent.txt cannot be read"),
        ("tool; sys_platform == 'other'", SubmissionError, "needs an exact version"),
    ],
)
def test_what_pods_could_not_install_is_refused(project: Write, line: str, error: type[Exception], words: str) -> None:
    with pytest.raises(error, match=words) as raised:
        pin(project({"requirements.txt": line}) / "requirements.txt")
    assert "secret@" not in str(raised.value)


@pytest.mark.slow
def test_a_pod_installs_the_versions_of_the_submission_and_keeps_its_own_numpy(project: Write, tmp_path: Path) -> None:
    index, source, packages = tmp_path / "index", tmp_path / "source", tmp_path / "packages"
    links = [write_wheel(index, "scales", "1.0", "units", "numpy"), write_wheel(index, "units", "2.0")]
    text = "\n".join(["--no-index", *(f"--find-links {each}" for each in links), "scales"])
    submission = Submission.of(Project.read(project({"requirements.txt": text, "pkg/a.py": "A = 1"})), None)
    assert submission.source is not None
    source.mkdir()
    (source / workspace.ARCHIVE).write_bytes(base64.b64decode(submission.source["binaryData"][workspace.ARCHIVE]))
    for name, content in submission.source["data"].items():
        # The image has another NumPy than the user's machine.
        (source / name).write_text(content.replace(f"numpy=={version('numpy')}", "numpy==1.0"))
    assert "numpy==1.0" in (source / workspace.CONSTRAINTS).read_text()
    for name in ("scales", "units"):
        write_wheel(index, name, "9.0")

    assert workspace.prepare(source, tmp_path / "files", packages) is None
    program = "import scales, units, numpy, pkg.a; print(scales.VERSION, units.VERSION, numpy.__version__)"
    printed = subprocess.check_output([packages / "bin" / "python", "-c", program], cwd=tmp_path / "files", text=True)
    assert printed.split() == ["1.0", "2.0", version("numpy")]

    (source / workspace.REQUIREMENTS).write_text("--no-index\nabsent==1")
    assert "absent==1" in (workspace.prepare(source, tmp_path / "files", packages) or "")
