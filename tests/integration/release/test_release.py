"""What `make release` builds, installed as users install it: in a new environment, far from the checkout."""

import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
import yaml
from helm_python import Chart

from metisfl import __version__

ROOT = Path(__file__).resolve().parents[3]
FEDERATION = ROOT / "examples" / "breast-cancer" / "federation.yaml"
REGISTRY = "registry.example/team"
REPOSITORY = "https://git.example/team/metisfl"


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("release")
    options = ["--without-images", "--registry", REGISTRY, "--repository", REPOSITORY, "--output", folder]
    run(sys.executable, ROOT / "hack" / "release", *options)
    return folder


def run(*command: object, cwd: Path | None = None, seconds: float = 240) -> str:
    done = subprocess.run([str(word) for word in command], cwd=cwd, capture_output=True, text=True, timeout=seconds)
    assert done.returncode == 0, f"{command}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    return done.stdout


def test_charts_name_the_images_of_the_release(release: Path) -> None:
    for name, values, role in (
        ("metisfl", None, "controller"),
        ("metisfl-site", {"bundle": {"content": "a"}}, "learner"),
    ):
        with Chart.load(release / f"{name}-{__version__}.tgz") as chart:
            rendered = "".join(chart.render(values, name=name).values())
        assert f"{REGISTRY}/metisfl-{role}:{__version__}" in rendered
        assert "localhost/" not in rendered


def test_packages_and_charts_say_where_the_source_is(release: Path) -> None:
    wheel = zipfile.ZipFile(next(release.glob("*.whl")))
    [metadata] = (name for name in wheel.namelist() if name.endswith("/METADATA"))
    assert f"Project-URL: Repository, {REPOSITORY}" in wheel.read(metadata).decode().splitlines()
    with tarfile.open(release / f"metisfl-{__version__}.tgz") as archive:
        chart = archive.extractfile("metisfl/Chart.yaml")
        assert chart is not None
        assert yaml.safe_load(chart)["sources"] == [REPOSITORY]


def test_checksums_are_those_of_the_files(release: Path) -> None:
    lines = run("sha256sum", "--check", "SHA256SUMS", cwd=release).splitlines()
    assert len(lines) == len([path for path in release.iterdir() if path.is_file()]) - 1 == 4


def test_a_tag_of_another_version_is_refused(tmp_path: Path) -> None:
    command = [sys.executable, ROOT / "hack" / "release", "--tag", "v9.9.9", "--output", tmp_path / "none"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert done.returncode == 2
    assert "the tag is v9.9.9, and the version in pyproject.toml" in done.stderr
    assert not (tmp_path / "none").exists()


def install(venv: Path, *arguments: object) -> None:
    pip = [venv / "bin" / "python", "-m", "pip", "install", "--quiet", "--no-compile"]
    run(*pip, *arguments, cwd=venv, seconds=400)


@pytest.fixture
def venv(release: Path, tmp_path: Path) -> Path:
    """A new virtual environment with the wheel and its dependencies."""
    folder, wheel = tmp_path / "venv", next(release.glob("*.whl"))
    run(sys.executable, "-m", "venv", folder)
    install(folder, "--constraint", ROOT / "constraints.txt", f"{wheel}[local,sklearn]")
    return folder


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_wheel_installs_and_trains_outside_of_the_checkout(venv: Path, tmp_path: Path) -> None:
    metisfl = venv / "bin" / "metisfl"
    assert f"{REGISTRY}/metisfl-operator:{__version__}" in run(metisfl, "install", cwd=tmp_path)
    assert "complete after" in run(metisfl, "run", FEDERATION, "--set", "termination.maxRounds=2", cwd=tmp_path)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_source_distribution_and_the_repository_install(release: Path, venv: Path, tmp_path: Path) -> None:
    for origin in (next(release.glob("*.tar.gz")), f"git+file://{ROOT}"):
        install(venv, "--force-reinstall", "--no-deps", origin)
        assert "federation.yaml: valid" in run(venv / "bin" / "metisfl", "validate", FEDERATION, cwd=tmp_path)
