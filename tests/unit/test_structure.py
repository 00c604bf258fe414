"""Rules on the tree itself."""

import importlib
import re
import subprocess
import sys
import tomllib
from graphlib import TopologicalSorter
from pathlib import Path

import grimp
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.version import Version

from metisfl_site.confinement import system
from tests.integration.released import release

ROOT = Path(__file__).resolve().parents[2]
PROTOS = [path.relative_to(ROOT) for path in (ROOT / "core").rglob("*.proto")]
TOOLS = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]
IMPORTS = tomllib.loads((ROOT / "hack" / "import-contracts.toml").read_text())["tool"]["importlinter"]
PACKAGES = [Path(package) for package in TOOLS["hatch"]["build"]["targets"]["wheel"]["packages"]]


def test_operator_is_not_a_package() -> None:
    """A top-level package of that name would shadow the standard library's `operator`."""
    assert (ROOT / "operator" / "metisfl_operator").is_dir()
    assert not (ROOT / "operator" / "__init__.py").exists()


@pytest.fixture(scope="module")
def compiled(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """What today's compiler makes of the protos: their descriptors, and the type stubs."""
    folder = tmp_path_factory.mktemp("protos")
    outputs = [f"--descriptor_set_out={folder / 'descriptors'}", f"--mypy_out=quiet:{folder}"]
    subprocess.run(
        [sys.executable, "-m", "grpc_tools.protoc", "-Icore", *outputs, *PROTOS],
        check=True,
        cwd=ROOT,
        env={"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin"},
        timeout=60,
    )
    return folder


def test_message_classes_are_not_stale(compiled: Path) -> None:
    files = FileDescriptorSet.FromString((compiled / "descriptors").read_bytes()).file
    assert {file.name for file in files} == {str(proto.relative_to("core")) for proto in PROTOS} != set()
    for file in files:
        module = importlib.import_module(file.name.removesuffix(".proto").replace("/", ".") + "_pb2")
        committed = FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
        expected = re.sub(r'\n *json_name: ".*"', "", str(file))  # message classes leave these out
        assert str(committed) == expected, "run hack/protos"


def test_type_stubs_are_not_stale(compiled: Path) -> None:
    for proto in PROTOS:
        stub = proto.with_name(f"{proto.stem}_pb2.pyi")
        assert (ROOT / stub).read_text() == (compiled / stub.relative_to("core")).read_text(), "run hack/protos"


def test_message_classes_load_with_every_protobuf_that_the_package_allows() -> None:
    """They refuse one older than their generator, and are promised to work with the next major version, not later."""
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    (allowed,) = (r.specifier for r in map(Requirement, dependencies) if r.name == "protobuf")
    for proto in PROTOS:
        classes = (ROOT / proto).with_name(f"{proto.stem}_pb2.py").read_text()
        generator = Version(re.search(r"^# Protobuf Python Version: (\S+)$", classes, re.MULTILINE)[1])
        assert allowed == SpecifierSet(f">={generator},<{generator.major + 2}"), proto


def test_images_and_checks_have_every_package_of_the_wheel() -> None:
    names = {package.name for package in PACKAGES}
    assert {init.parent.relative_to(ROOT) for init in ROOT.glob("*/metisfl*/__init__.py")} == set(PACKAGES)
    assert names == set(IMPORTS["root_packages"])
    assert names == set(TOOLS["ruff"]["lint"]["isort"]["known-first-party"])
    assert names <= set(TOOLS["mypy"]["packages"])
    in_sdist = TOOLS["hatch"]["build"]["targets"]["sdist"]["include"]
    assert all(f"/{package}" in in_sdist or f"/{package.parent}" in in_sdist for package in PACKAGES)

    folders = {str(package.parent) for package in PACKAGES}
    assert folders <= set(re.search(r"^CODE .*", (ROOT / "Makefile").read_text(), re.MULTILINE)[0].split())
    assert folders == set(release._PACKAGES)
    for folder in folders - {"benchmarks"}:
        assert f"\n!{folder}\n" in (ROOT / ".dockerignore").read_text()
        for image in ("controller", "learner", "operator"):
            assert f"\nCOPY {folder} {folder}\n" in (ROOT / f"Dockerfile.{image}").read_text()


def test_no_modules_import_each_other_in_a_circle() -> None:
    """Imports inside functions and those for types count too. The CycleError names the modules of a circle."""
    graph = grimp.build_graph(*IMPORTS["root_packages"], cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    order = list(TopologicalSorter(imports).static_order())
    assert order.index("metisfl.spec") < order.index("metisfl_controller.service")


def test_a_confined_learner_may_read_every_package_that_it_may_import() -> None:
    layers = IMPORTS["contracts"][0]["layers"]
    level = next(number for number, layer in enumerate(layers) if "metisfl_learner" in layer)
    below = " | ".join(layers[level + 1 :]).split(" | ")
    names = {"metisfl_learner", *(module.partition(".")[0] for module in below)}
    assert names <= {path.name for path in system.readable({})}
