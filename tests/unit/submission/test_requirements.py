"""Requirements are pinned at submission, and a pod's init container installs exactly these versions."""

import base64
import re
import subprocess
import sys
import venv
from importlib.metadata import version
from pathlib import Path

import pytest

from metisfl import workspace
from metisfl_driver.submission import NeedsImageError, SubmissionError, learner_image
from metisfl_driver.submission.objects import Submission
from metisfl_driver.submission.project import Project
from metisfl_driver.submission.requirements import pin
from tests.support.package_index import write_wheel
from tests.unit.submission.conftest import FEDERATION, Write

pytestmark = pytest.mark.extended

ROOT = Path(__file__).parents[3]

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


def test_a_last_line_that_ends_with_a_backslash_is_a_requirement(project: Write) -> None:
    pinned = pin(project({"requirements.txt": "click \\\n"}) / "requirements.txt")
    assert pinned.requirements == [f"click=={version('click')}"]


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
        ("-c absent.txt", SubmissionError, "absent.txt cannot be read"),
        ("-c https://me:secret@example.test/limits.txt", SubmissionError, "cannot name a URL"),
        ("metisfl-operator[lighting]", SubmissionError, "has no extra 'lighting'"),
        ("numpy @ file:///build/numpy/work", NeedsImageError, "write NAME==VERSION"),
        ("-e git+https://example.test/metisfl-operator-tools#egg=tools", NeedsImageError, "a repository"),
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
    folder = project({"requirements.txt": text, "learner.py": "import pkg.a", "pkg/a.py": "A = 1"})
    submission = Submission.of(Project.read(folder), None)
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


@pytest.fixture
def installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Makes a package appear to be installed. pip finds no others."""
    monkeypatch.setenv("PIP_NO_INDEX", "1")

    def install(name: str, version: str, *fields: str) -> None:
        folder = tmp_path / "installed" / name / f"{name}-{version}.dist-info"
        folder.mkdir(parents=True)
        (folder / "METADATA").write_text("\n".join([f"Name: {name}", f"Version: {version}", *fields]))
        monkeypatch.syspath_prepend(folder.parent)

    return install


def pinned_for(project: Write, text: str, group: str = "{name: a}"):
    files = {"requirements.txt": text, "federation.yaml": FEDERATION.replace("{name: a}", group)}
    return Submission.of(Project.read(project(files)), None).pinned


@pytest.mark.parametrize(
    "line",
    [
        "metisfl-operator==0.2.0",
        "metisfl_operator[local,torch,cluster] @ file:///home/user/metisfl",
        "-e git+https://me@example.test/metisfl.git@1a2b#egg=metisfl_operator",
        "./wheels/metisfl_operator-0.2.0-py3-none-any.whl[tables]",
        f"# Editable install with no version control (metisfl-operator==0.2.0)\n-e {ROOT}",
        f"-e {ROOT.as_uri()}",
    ],
    ids=["name", "folder", "repository", "wheel", "editable", "uv"],
)
def test_this_project_is_left_out_however_it_is_written(project: Write, line: str) -> None:
    assert pinned_for(project, f"{line}\nclick").requirements == [f"click=={version('click')}"]


def test_extras_of_this_project_add_what_the_image_lacks(project: Write, installed) -> None:
    installed("lightning", "2.9")
    pinned = pinned_for(project, "metisfl-operator[lightning,sklearn]")
    assert (pinned.requirements, pinned.dependencies) == (["lightning>=2.5"], {"lightning": "2.9"})


def test_a_version_for_another_python_is_not_sent_to_the_default_image(project: Write, installed) -> None:
    installed("recent", "3.0", "Requires-Python: >=3.15")
    installed("user", "1.0", "Requires-Python: >=3.14.2", "Requires-Dist: recent")
    with pytest.raises(SubmissionError, match=r"recent 3.0 needs Python >=3.15"):
        pinned_for(project, "recent")
    indirect = pinned_for(project, "user")
    assert (indirect.dependencies, len(indirect.warnings)) == ({}, 1)
    own_image = pinned_for(project, "recent", "{name: a, image: newer}")
    assert (own_image.requirements, len(own_image.warnings)) == (["recent==3.0"], 1)


@pytest.fixture
def newer_python(installed) -> None:
    installed("numpy", "9.0", "Requires-Python: >=3.15")
    installed("scipy", "9.0", "Requires-Python: >=3.15", "Requires-Dist: numpy>=9")
    installed("fitter", "1.0", "Requires-Dist: scipy>=1", "Requires-Dist: units")
    installed("units", "2.0")


def listing(project: Write, text: str, group: str = "{name: a}") -> list[str]:
    """Return the lines of `metisfl submit` about packages."""
    files = {"requirements.txt": text, "federation.yaml": FEDERATION.replace("{name: a}", group)}
    lines = Submission.of(Project.read(project(files)), None).listing()
    return [line for line in lines if line.startswith(("pods", "warning"))]


@pytest.mark.usefixtures("newer_python")
def test_the_image_keeps_its_version_if_the_one_here_needs_a_newer_python(project: Write) -> None:
    numpy = learner_image.packages()["numpy"]
    assert listing(project, "numpy") == [f"pods keep the image's numpy {numpy} (9.0 here)"]
    assert listing(project, "fitter") == ["pods install fitter==1.0, units==2.0"]
    pinned = pinned_for(project, "NumPy>=1.26\nscipy")
    assert (pinned.requirements, pinned.dependencies["numpy"]) == (["NumPy>=1.26", "scipy"], numpy)
    assert not pinned.needs_default_index
    for text in ("numpy>=9", "numpy==9.0"):
        with pytest.raises(SubmissionError, match=r"numpy 9.0 needs Python >=3.15"):
            pinned_for(project, text)


def test_a_requirement_that_the_image_has_gets_the_version_of_this_machine(project: Write, installed) -> None:
    installed("pillow", "11.3")
    installed("viewer", "1.0", "Requires-Dist: pillow")
    installed("old_viewer", "1.0", "Requires-Dist: pillow<12")
    assert listing(project, "pillow") == ["pods install pillow==11.3"]
    assert listing(project, "viewer") == ["pods install viewer==1.0"]
    assert listing(project, "old_viewer") == ["pods install old-viewer==1.0, pillow==11.3"]


def test_the_image_keeps_its_version_if_its_other_packages_refuse_the_one_here(project: Write, installed) -> None:
    """The image's pandas cannot be imported with NumPy 1."""
    installed("numpy", "1.26.4")
    installed("pandas", "2.1.4", "Requires-Dist: numpy<2")
    numpy, pandas = (learner_image.packages()[name] for name in ("numpy", "pandas"))
    assert listing(project, "numpy") == [f"pods keep the image's numpy {numpy} (1.26.4 here)"]
    assert listing(project, "numpy\npandas") == [
        f"pods keep the image's numpy {numpy} (1.26.4 here), pandas {pandas} (2.1.4 here)"
    ]


def test_a_requirement_that_the_images_packages_refuse_is_installed_with_a_warning(project: Write, installed) -> None:
    installed("numpy", "1.26.4")
    installed("pandas", "2.1.4", "Requires-Dist: numpy<2")
    installs, warning = listing(project, "numpy<2")
    assert installs == "pods install numpy==1.26.4"
    assert re.match(r"warning: requirements.txt asks for numpy<2, but .* do not support numpy 1.26.4", warning)
    installs, *warnings = listing(project, "numpy\npandas<2.2")
    assert installs == "pods install numpy==1.26.4, pandas==2.1.4"
    assert [warning.partition(",")[0] for warning in warnings] == [
        "warning: pandas 2.1.4 asks for numpy<2",
        "warning: requirements.txt asks for pandas<2.2",
    ]
    assert not pinned_for(project, "numpy<2", "{name: a, image: older}").warnings


TORCH = learner_image.TORCH
CPU_INDEX = "--extra-index-url https://download.pytorch.org/whl/cpu"
VISION, AUDIO = (f"{name}=={version}+cpu" for name, version in learner_image.BUILT_FOR_TORCH.items())
KEEPS_TORCH = f"pods keep the image's torch {TORCH} (9.0.0 here)"


@pytest.fixture
def newer_torch(installed) -> None:
    installed("torch", "9.0.0", "Requires-Dist: cudnn")
    installed("cudnn", "1.0")
    installed("torchvision", "9.0.0", "Requires-Dist: torch>=9")
    installed("torchaudio", "9.0.0")
    installed("timm", "1.0", "Requires-Dist: torch", "Requires-Dist: torchvision")
    installed("trainer", "1.0", "Requires-Dist: torch>=2")
    installed("attention", "1.0", "Requires-Dist: torch==9.0.0")


@pytest.mark.usefixtures("newer_torch")
@pytest.mark.parametrize(
    ("text", "installs"),
    [
        ("torch>=2.6", None),
        ("trainer", "trainer==1.0"),
        ("torchvision", VISION),
        ("torch\ntorchvision", VISION),
        ("timm", f"timm==1.0, {VISION}"),
        ("trainer\ntorchaudio", f"trainer==1.0, {AUDIO}"),
    ],
)
def test_pods_keep_the_images_torch_and_get_the_builds_for_it(project: Write, text: str, installs: str | None) -> None:
    expected = [f"pods install {installs}"] if installs else []
    if "+cpu" in (installs or ""):
        expected.append(f"pods download with {CPU_INDEX}")
    assert listing(project, text) == [*expected, KEEPS_TORCH]
    dependencies = pinned_for(project, text).dependencies
    assert dependencies["torch"] == TORCH
    assert "cudnn" not in dependencies


@pytest.mark.usefixtures("newer_torch")
@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("torch>=9", "requirements.txt asks for torch>=9"),
        ("attention\ntorchvision", "attention 1.0 asks for torch==9.0.0"),
        ("torchvision==9.0.0", "torchvision 9.0.0 asks for torch>=9"),
    ],
)
def test_a_requirement_that_replaces_torch_is_named(project: Write, text: str, cause: str) -> None:
    installs, warning = listing(project, text)
    assert "torch==9.0.0" in installs
    assert "cudnn==1.0" in installs
    assert "+cpu" not in installs
    assert warning.startswith(f"warning: {cause}, so each pod replaces the image's PyTorch")
    assert CPU_INDEX in warning
    assert not pinned_for(project, f"{CPU_INDEX}\n{text}").warnings


@pytest.mark.usefixtures("newer_torch")
def test_no_index_is_added_for_pods_that_have_their_own(project: Write) -> None:
    mirror = "--index-url http://127.0.0.1/mirror"
    with_variable = "{name: a, env: [{name: PIP_INDEX_URL, value: mirror}]}"
    for pinned in (pinned_for(project, f"{mirror}\ntorchvision"), pinned_for(project, "torchvision", with_variable)):
        assert CPU_INDEX not in pinned.requirements
        assert pinned.installed == ["torchvision==9.0.0", "cudnn==1.0", "torch==9.0.0"]
        assert "replaces the image's PyTorch" in pinned.warnings[0]
    assert listing(project, "trainer", with_variable) == ["pods install trainer==1.0", KEEPS_TORCH]
    with_builds = pinned_for(project, "--extra-index-url http://127.0.0.1/cpu\ntorchvision")
    assert (with_builds.installed, with_builds.warnings) == ([VISION.removesuffix("+cpu")], [])


@pytest.mark.usefixtures("newer_torch")
def test_pods_with_another_image_may_keep_its_torch(project: Write) -> None:
    pinned = pinned_for(project, "torch\ntorchvision", "{name: a, image: cuda}")
    assert (pinned.requirements, pinned.dependencies["torchvision"]) == (["torch", "torchvision"], "9.0.0")
    assert listing(project, "torch", "{name: a, image: cuda}") == [
        "pods install torch==9.0.0, cudnn==1.0, unless their image has them"
    ]
    assert pinned_for(project, "torch", "{name: a}, {name: b, image: other}").needs_default_index


def test_builds_that_pypi_lacks_get_an_index_or_a_message(project: Write, installed) -> None:
    installed("torch", f"{TORCH}+cpu")
    installed("torchvision", "0.1+cpu", "Requires-Dist: torch")
    installed("timm", "1.0", "Requires-Dist: torchvision")
    installed("scatter", "1.0+cu130")
    for text in ("torchvision", "timm", "torchvision==0.1+cpu"):
        pinned = pinned_for(project, text)
        assert (pinned.requirements[0], pinned.warnings) == (CPU_INDEX, [])
        assert not pinned_for(project, f"--extra-index-url http://127.0.0.1/cpu\n{text}").warnings
        assert pinned_for(project, f"--index-url http://127.0.0.1/mirror\n{text}").warnings
        assert pinned_for(project, text, "{name: a, env: [{name: PIP_INDEX_URL, value: mirror}]}").warnings
        assert pinned_for(project, text, "{name: a, image: derived}").warnings
    assert listing(project, f"torch=={TORCH}+cpu") == [f"pods keep the image's torch {TORCH}"]
    for text in ("scatter==1.0+cu130", "scatter==1.0+cu130\ntorchvision"):
        with pytest.raises(SubmissionError, match="PyPI does not have"):
            pinned_for(project, text)


@pytest.mark.slow
@pytest.mark.usefixtures("newer_torch", "newer_python")
def test_a_pod_installs_what_the_submission_lists(project: Write, tmp_path: Path, monkeypatch) -> None:
    """This environment stands for the image, and two folders for PyPI and PyTorch's index."""
    pypi, cpu, source = tmp_path / "pypi", tmp_path / "cpu", tmp_path / "source"
    vision = learner_image.BUILT_FOR_TORCH["torchvision"]
    links = [
        write_wheel(pypi, "timm", "1.0", "torch", "torchvision"),
        write_wheel(pypi, "torch", "9.0.0"),
        write_wheel(pypi, "torchvision", "9.0.0", "torch>=9"),
        write_wheel(pypi, "torchvision", vision, f"torch=={TORCH}"),
    ]
    monkeypatch.setenv("PIP_FIND_LINKS", " ".join(map(str, links)))
    monkeypatch.setattr(learner_image, "CPU_INDEX", f"--find-links {cpu / 'torchvision'}")
    submission = Submission.of(Project.read(project({"requirements.txt": "timm\ntorch\nnumpy"})), None)
    source.mkdir()
    (source / workspace.ARCHIVE).write_bytes(base64.b64decode(submission.source["binaryData"][workspace.ARCHIVE]))
    for name, content in submission.source["data"].items():
        (source / name).write_text(content)

    def run_pod() -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "metisfl.workspace", source, tmp_path / "files", tmp_path / "packages"]
        return subprocess.run(command, capture_output=True, text=True, timeout=300)

    failed = run_pod()
    assert failed.returncode != 0, "without the CPU builds, the pod must not take the build on PyPI"
    assert f"=={vision}+cpu" in failed.stdout
    write_wheel(cpu, "torchvision", f"{vision}+cpu", f"torch=={TORCH}")
    assert run_pod().returncode == 0
    folders = (tmp_path / "packages").glob("lib/*/site-packages/*.dist-info")
    assert sorted(folder.stem.replace("-", "==") for folder in folders) == submission.pinned.installed


def test_the_facts_about_the_default_image_are_true() -> None:
    text = (ROOT / "Dockerfile.learner").read_text()
    assert f"FROM python:{learner_image.PYTHON}-slim" in text
    assert f"\ntorch=={learner_image.TORCH}\n" in (ROOT / "constraints.txt").read_text()
    extras = re.findall(r'(?:ARG FRAMEWORK="|python requirements )([a-z ]+)', text)
    assert set(" ".join(extras).split()) == set(learner_image.EXTRAS)


@pytest.mark.slow
def test_constraints_apply_here_and_in_pods_also_without_pip(project: Write, installed, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(workspace, "find_spec", lambda _: None)
    venv.create(tmp_path / "bare", symlinks=True)
    monkeypatch.setattr("sys.executable", str(tmp_path / "bare" / "bin" / "python"))
    installed("units", "2.0")
    index = tmp_path / "index"
    links = {write_wheel(index, "units", each) for each in ("1.0", "2.0")}
    links |= {write_wheel(index, "scales", each, "units") for each in ("1.0", "2.0")}
    text = "\n".join(["--no-index", *(f"-f {each}" for each in links), "-c pins/limits.txt", "scales"])
    files = {
        "requirements.txt": text,
        "pins/limits.txt": "scales<2\nunused==1\n-c more.txt",
        "pins/more.txt": "units<2",
    }
    submission = Submission.of(Project.read(project(files)), None)
    assert (submission.pinned.packages, submission.pinned.dependencies) == (["scales==1.0"], {"units": "1.0"})

    # The image has units 2.0, which pods would otherwise prefer.
    (source := tmp_path / "source").mkdir()
    (source / workspace.ARCHIVE).write_bytes(base64.b64decode(submission.source["binaryData"][workspace.ARCHIVE]))
    for name, content in submission.source["data"].items():
        (source / name).write_text(content)
    assert workspace.prepare(source, tmp_path / "files", tmp_path / "packages") is None
    program = [tmp_path / "packages" / "bin" / "python", "-c", "import units; print(units.VERSION)"]
    assert subprocess.check_output(program, text=True) == "1.0\n"


def test_a_version_that_a_constraint_excludes_is_refused(project: Write) -> None:
    with pytest.raises(SubmissionError, match=r"tool==2.0 contradicts the constraint Tool<2"):
        pin(project({"requirements.txt": "-c limits.txt\ntool==2.0", "limits.txt": "Tool<2"}) / "requirements.txt")


@pytest.mark.slow
def test_a_requirement_that_pip_cannot_find_is_only_sent_with_an_exact_version(project: Write) -> None:
    pinned = pinned_for(project, "--no-index\nabsent==1.0")
    assert pinned.packages == ["absent==1.0"]
    assert any("pods choose the versions of their dependencies" in warning for warning in pinned.warnings)
    with pytest.raises(SubmissionError, match=r"pip cannot resolve them \(.*absent.*\); correct the file"):
        pinned_for(project, "--no-index\nabsent>=1.0")
