"""How hack/ builds images and hands them to the cluster, as far as that needs neither root nor a cluster."""

import hashlib
import importlib.machinery
import importlib.util
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest import mock

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from metisfl import __version__

# These modules are a program of their own, not part of the distribution.
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "hack"))

from _cluster import binaries, images, node, shell, transfer
from _cluster.errors import ClusterError
from _cluster.home import DEFAULT_HOME, Home

pytestmark = pytest.mark.extended

ROOT = Path(__file__).resolve().parents[2]

LISTING = """\
REF                       TYPE                                       DIGEST     SIZE    PLATFORMS   LABELS
localhost/controller:dev  application/vnd.oci.image.manifest.v1+json sha256:aaa 1.3 GiB linux/amd64 io.cri=managed
sha256:111                application/vnd.oci.image.manifest.v1+json sha256:aaa 1.3 GiB linux/amd64 -
"""


def test_the_listing_of_images_is_understood() -> None:
    assert node.parse_images(LISTING) == {"localhost/controller:dev": "sha256:aaa", "sha256:111": "sha256:aaa"}
    assert node.parse_images("") == {}


def test_images_that_no_name_leads_to_are_orphans() -> None:
    present = {"c:dev": "sha256:bbb", "c:kept": "sha256:ccc"}
    present |= {"sha256:111": "sha256:aaa", "sha256:222": "sha256:bbb", "sha256:333": "sha256:ccc"}
    assert node.orphans(present) == ["sha256:111"]
    assert node.named(present) == {"c:dev": "sha256:bbb", "c:kept": "sha256:ccc"}


def test_a_manifest_is_read_and_an_index_of_platforms_has_no_layers() -> None:
    manifest = {"config": {"digest": "sha256:c"}, "layers": [{"digest": "sha256:a"}, {"digest": "sha256:b"}]}
    assert node.Manifest.parse(json.dumps(manifest)) == node.Manifest("sha256:c", ("sha256:a", "sha256:b"))
    index = {"manifests": [{"digest": "sha256:m", "platform": {"os": "linux"}}]}
    assert node.Manifest.parse(json.dumps(index)) == node.Manifest("", ())


@pytest.fixture
def containerd(monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    """Stands for the node's containerd: the names of its images, and what they are."""
    present = {"c:dev": "sha256:old"}

    def ctr(_: Home, *arguments: str, check: bool = True) -> str:
        match arguments:
            case ("images", "ls"):
                rows = (f"{reference} type {digest}" for reference, digest in present.items())
                return "\n".join(["REF TYPE DIGEST", *rows])
            case ("images", "tag", "--force", source, target):
                present[target] = present[source]
            case ("images", "rm", "--sync", reference):
                del present[reference]
            case _:
                pytest.fail(f"unexpected: ctr {arguments}")
        return ""

    monkeypatch.setattr(node, "ctr", ctr)
    return present


def test_the_former_image_has_a_name_until_the_new_one_is_there(
    containerd: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def import_new(*_: object) -> None:
        containerd["c:dev"] = "sha256:new"
        assert "sha256:old" in containerd.values()

    monkeypatch.setattr(node, "_import", import_new)
    node._replace(Home(Path("/home")), "c:dev", ())
    assert containerd == {"c:dev": "sha256:new"}


def test_the_former_image_comes_back_when_an_import_fails(
    containerd: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        containerd["c:dev"] = "sha256:half"
        raise ClusterError("no space left")

    monkeypatch.setattr(node, "_import", fail)
    with pytest.raises(ClusterError, match="no space left"):
        node._replace(Home(Path("/home")), "c:dev", ())
    assert containerd == {"c:dev": "sha256:old"}


def test_a_build_sees_the_folders_that_pip_looks_in(tmp_path: Path) -> None:
    wheels, index = tmp_path / "wheels", tmp_path / "simple"
    wheels.mkdir()
    index.mkdir()
    environ = {"PIP_FIND_LINKS": str(wheels), "PIP_EXTRA_INDEX_URL": f"file://{index} https://pypi.example/simple"}
    assert list(images.pip_options(environ)) == [
        "--volume",
        f"{wheels}:{wheels}:ro",
        "--build-arg",
        f"PIP_FIND_LINKS={wheels}",
        "--volume",
        f"{index}:{index}:ro",
        "--build-arg",
        f"PIP_EXTRA_INDEX_URL=file://{index} https://pypi.example/simple",
    ]
    assert list(images.pip_options({"PIP_INDEX_URL": ""})) == []
    assert list(images.pip_options({"PIP_FIND_LINKS": "wheels"})) == ["--build-arg", "PIP_FIND_LINKS=wheels"]


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def docker_archive(config: bytes, layers: list[bytes]) -> bytes:
    """What `buildah push … docker-archive:` writes: blobs by digest, and links and files that older readers want."""
    stems = [digest_of(content).removeprefix("sha256:") for content in (config, *layers)]
    names = [f"{stems[0]}.json", *(f"{stem}.tar" for stem in stems[1:])]
    manifest = [{"Config": names[0], "RepoTags": ["localhost/a:dev"], "Layers": names[1:]}]
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w") as archive:
        for name, content in dict(zip([*names[1:], names[0]], [*layers, config], strict=True)).items():
            add(archive, name, content)
        for number, name in enumerate(names[1:]):
            link = tarfile.TarInfo(f"{number}abc/layer.tar")
            link.type, link.linkname = tarfile.SYMTYPE, f"../{name}"
            archive.addfile(link)
            add(archive, f"{number}abc/json", b"{}")
        add(archive, "manifest.json", json.dumps(manifest).encode())
        add(archive, "repositories", b"{}")
    return stream.getvalue()


def add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    archive.addfile(entry, io.BytesIO(content))


def files_of(archive: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as opened:
        return {member.name: content.read() for member in opened if (content := opened.extractfile(member))}


@given(layers=st.lists(st.binary(max_size=3000), min_size=1, max_size=5, unique=True), data=st.data())
def test_an_archive_becomes_the_same_image_without_the_layers_that_are_there(layers: list[bytes], data: Any) -> None:
    config = b'{"architecture": "amd64"}'
    present = data.draw(st.sets(st.sampled_from([digest_of(layer) for layer in layers])))
    target = io.BytesIO()
    transfer.convert(io.BytesIO(docker_archive(config, layers)), target, "localhost/a:dev", present)
    files = files_of(target.getvalue())

    assert json.loads(files["oci-layout"]) == {"imageLayoutVersion": "1.0.0"}
    [entry] = json.loads(files["index.json"])["manifests"]
    assert entry["annotations"] == {"io.containerd.image.name": "localhost/a:dev"}
    manifest = files["blobs/" + entry["digest"].replace(":", "/")]
    assert (len(manifest), digest_of(manifest)) == (entry["size"], entry["digest"])
    described = json.loads(manifest)
    assert [(layer["digest"], layer["size"]) for layer in described["layers"]] == [
        (digest_of(layer), len(layer)) for layer in layers
    ]
    assert (described["config"]["digest"], described["config"]["size"]) == (digest_of(config), len(config))
    blobs = {f"sha256:{Path(name).name}": content for name, content in files.items() if name.startswith("blobs/")}
    assert all(digest_of(content) == digest for digest, content in blobs.items())
    wanted = {digest_of(layer) for layer in layers} - present
    assert set(blobs) == wanted | {digest_of(config), entry["digest"]}


@pytest.fixture
def archive(tmp_path: Path) -> Path:
    path = tmp_path / "image.tar"
    path.write_bytes(docker_archive(b"{}", [b"x" * 3_000_000]))
    return path


def test_an_image_passes_from_one_command_to_the_other(archive: Path, tmp_path: Path) -> None:
    received = tmp_path / "received.tar"
    transfer.pipe(["cat", archive], ["dd", f"of={received}", "status=none"], "localhost/a:dev", [])
    assert b"x" * 3_000_000 in files_of(received.read_bytes()).values()


def test_a_receiver_that_fails_is_told_with_its_own_words(archive: Path) -> None:
    with pytest.raises(ClusterError, match="no space left"):
        transfer.pipe(["cat", archive], ["sh", "-c", "echo no space left >&2; exit 1"], "localhost/a:dev", [])


def test_a_sender_that_fails_is_told_with_its_own_words() -> None:
    with pytest.raises(ClusterError, match="image not known"):
        transfer.pipe(["sh", "-c", "echo image not known >&2; exit 125"], ["cat"], "localhost/a:dev", [])


def test_a_stream_that_is_no_archive_is_an_error_although_both_commands_succeed() -> None:
    with pytest.raises(ClusterError, match="localhost/a:dev"):
        transfer.pipe(["echo", "nothing of the kind"], ["cat"], "localhost/a:dev", [])


def test_a_transfer_that_hangs_is_stopped(archive: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transfer, "_SECONDS", 0.3)
    began = time.monotonic()
    with pytest.raises(ClusterError):
        transfer.pipe(["cat", archive], ["sleep", "60"], "localhost/a:dev", [])
    assert time.monotonic() - began < 10


def script(name: str) -> ModuleType:
    """One of hack's executables, as a module."""
    loader = importlib.machinery.SourceFileLoader(f"hack_{name}", str(ROOT / "hack" / name))
    spec = importlib.util.spec_from_loader(loader.name, loader)
    assert spec is not None
    module = importlib.util.module_from_spec(spec)
    # Some scripts turn off the writing of bytecode, which would slow down all later tests.
    with mock.patch.object(sys, "dont_write_bytecode", True):
        loader.exec_module(module)
    return module


PYPROJECT = """
[build-system]
requires = ["hatchling>=1"]
[project]
name = "thing"
dependencies = ["numpy>=1.26"]
[project.optional-dependencies]
cluster = ["kubernetes>=31"]
operator = ["thing[cluster]", "kopf>=1.44"]
everything = ["thing[operator, cluster]", "numpy>=1.26"]
"""


def test_requirements_of_an_extra_include_those_of_the_extras_that_it_names() -> None:
    requirements = script("requirements")
    assert requirements.requirements(PYPROJECT, []) == ["numpy>=1.26"]
    assert requirements.requirements(PYPROJECT, ["operator"]) == ["numpy>=1.26", "kopf>=1.44", "kubernetes>=31"]
    assert sorted(requirements.requirements(PYPROJECT, ["everything"])) == [
        "kopf>=1.44",
        "kubernetes>=31",
        "numpy>=1.26",
    ]
    assert requirements.build_requirements(PYPROJECT) == ["hatchling>=1"]
    with pytest.raises(KeyError, match="nothing"):
        requirements.requirements(PYPROJECT, ["nothing"])


def test_no_image_asks_a_package_index_for_the_project_itself() -> None:
    requirements = script("requirements")
    project = (ROOT / "pyproject.toml").read_text()
    for extras in (["controller"], ["operator"], ["learner", "torch", "sklearn"]):
        assert not [line for line in requirements.requirements(project, extras) if line.startswith("metisfl-operator")]


def dockerfiles() -> dict[str, str]:
    roles = script("images").ROLES
    return {role: (ROOT / f"Dockerfile.{role}").read_text() for role in roles}


def test_images_share_the_stages_that_build_the_code() -> None:
    shared = {text[text.index("FROM ") : text.index("FROM tools AS lists")] for text in dockerfiles().values()}
    assert len(shared) == 1, "alike word for word, they are built once for all three"


def test_images_run_as_a_user_with_a_number() -> None:
    for text in dockerfiles().values():
        assert re.search(r"^USER [1-9]\d*:[1-9]\d*$", text, re.MULTILINE)
        assert re.search(r"^ARG PIP_FIND_LINKS", text, re.MULTILINE)


CPU = "--extra-index-url=https://download.pytorch.org/whl/cpu"


@pytest.mark.parametrize(
    ("build", "torch_index", "configuration", "platform", "expected"),
    [
        ("+cpu", "", "global.timeout='60'", "linux", [CPU]),
        ("+cu130", "", "", "linux", ["--extra-index-url=https://download.pytorch.org/whl/cu130"]),
        ("+cpu", "", ":env:.find-links=''\n:env:.index-url=''\nglobal.no-index='false'", "linux", [CPU]),
        ("+cpu", "", ":env:.find-links=''\n:env:.no-index='1'", "linux", []),
        ("", "", "", "linux", []),
        ("+cpu", "", "", "darwin", []),
        ("+cpu", "", ":env:.find-links='/wheels'", "linux", []),
        ("+cpu", "", "global.index-url='https://mirror.example/simple'", "linux", []),
        ("+cpu", "https://mirror.example/torch", "global.index-url='…'", "linux", None),
        ("+cpu", "/media/wheels", "", "darwin", ["--find-links=/media/wheels"]),
    ],
)
def test_torch_is_looked_for_where_its_small_build_is(
    build: str, torch_index: str, configuration: str, platform: str, expected: list[str] | None
) -> None:
    found = script("torch-index").options(build, torch_index, configuration, platform)
    assert found == (["--extra-index-url=https://mirror.example/torch"] if expected is None else expected)


@pytest.mark.skipif(sys.platform != "linux", reason="images are built on Linux")
@pytest.mark.parametrize("arguments", [{}, dict.fromkeys(images.PIP_VARIABLES, "")], ids=["unset", "empty"])
def test_the_learner_image_finds_torch_if_pip_has_no_settings(arguments: dict[str, str], tmp_path: Path) -> None:
    build_lists(arguments, tmp_path)
    assert CPU in (tmp_path / "requirements.txt").read_text().splitlines()
    assert re.search(r"^torch==[\d.]+\+cpu$", (tmp_path / "constraints.txt").read_text(), re.MULTILINE)


def test_the_keras_image_has_tensorflow_and_the_extra_does_not(tmp_path: Path) -> None:
    build_lists({"FRAMEWORK": "keras"}, tmp_path)
    assert "\ntensorflow-cpu" in (tmp_path / "requirements.txt").read_text()
    assert "tensorflow" not in str(
        script("requirements").requirements((ROOT / "pyproject.toml").read_text(), ["keras"])
    )


def test_the_learner_image_looks_for_the_driver_where_gke_mounts_it() -> None:
    assert "LD_LIBRARY_PATH=/usr/local/nvidia/lib64" in dockerfiles()["learner"].rpartition("\nFROM ")[2]


def build_lists(arguments: dict[str, str], tmp_path: Path) -> None:
    """Runs the commands of the Dockerfile's stage `lists`, with only its build arguments in the environment."""
    stage = dockerfiles()["learner"].partition("FROM tools AS lists")[2].partition("\nFROM ")[0].replace("\\\n", "")
    for file in ("pyproject.toml", "constraints.txt", "hack/requirements", "hack/torch-index"):
        shutil.copy(ROOT / file, tmp_path)
    defaults = dict(re.findall(r'^ARG (\w+)="(.*)"$', stage, re.MULTILINE))
    bare = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "PIP_CONFIG_FILE": os.devnull}
    for command in re.findall(r"^RUN (.+)$", stage.replace("/tools/bin/", ""), re.MULTILINE):
        subprocess.run(command, shell=True, cwd=tmp_path, env=bare | defaults | arguments, check=True, timeout=60)


@pytest.mark.parametrize(
    "names", [(), (*images.PIP_VARIABLES, "METISFL_CLUSTER_HOME", "METISFL_KUBERNETES_VERSION", "PATH")]
)
def test_unset_and_empty_variables_select_the_defaults(names: tuple[str, ...], monkeypatch: pytest.MonkeyPatch) -> None:
    program, command = script("images"), []
    monkeypatch.setattr(program, "run_visibly", lambda *words, **_: command.extend(words))
    with mock.patch.dict(os.environ, dict.fromkeys(names, ""), clear=True):
        program.Docker().build("a:dev", Path("Dockerfile"), [])
        assert command == ["docker", "build", "-t", "a:dev", "-f", Path("Dockerfile"), ROOT]
        assert list(images.pip_options(os.environ)) == []
        assert Home.from_environment(os.environ).root == Path(DEFAULT_HOME)
        assert binaries.version(os.environ) == binaries.DEFAULT_VERSION
        assert shell.environment()["PATH"].startswith("/usr/bin:")


def test_images_are_named_for_the_registry_that_they_are_pushed_to() -> None:
    hack = script("images")
    names = {role: hack.image_name(role, "registry.example:5000/team/", "1.2.0") for role in hack.ROLES}
    assert names["operator"] == "registry.example:5000/team/metisfl-operator:1.2.0"
    assert hack.chart_values(hack.ROLES, "a.example/", __version__) == "--set images.registry=a.example"
    assert hack.chart_values(hack.ROLES, "a.example", "1").endswith(" --set-string images.tag=1")
    assert hack.chart_values(["learner"], "a.example", "1") == "--set images.learner=a.example/metisfl-learner:1"
    deployment = (ROOT / "manifests" / "operator" / "deployment.yaml").read_text()
    assert all(hack.image_name(role) in deployment for role in hack.ROLES)


def test_a_release_is_tested_first_and_its_charts_follow_its_images() -> None:
    jobs = yaml.safe_load((ROOT / ".github" / "workflows" / "release.yaml").read_text())["jobs"]
    assert jobs["tests"] == {"uses": "./.github/workflows/ci.yaml"}
    assert (jobs["packages"]["needs"], jobs["images"]["needs"]) == ("tests", "packages")
    (publishing,) = (job for job in jobs.values() if "helm push" in str(job) or "gh release" in str(job))
    assert "images" in publishing["needs"]


def test_the_pinned_base_image_is_the_same_in_all_dockerfiles() -> None:
    bases = {re.search(r"^FROM (python\S+)", text, re.MULTILINE)[1] for text in dockerfiles().values()}
    assert len(bases) == 1
    assert re.fullmatch(r"python:3\.14-slim@sha256:[0-9a-f]{64}", bases.pop())


def test_a_build_without_a_registry_stands_on_the_base_image_made_here(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    built: dict[str, str] = {}

    def build(*command: object, **_: object) -> None:
        built["dockerfile"] = Path(str(command[command.index("-f") + 1])).read_text()

    monkeypatch.setattr(images, "run_visibly", build)
    monkeypatch.setattr(images, "image_id", lambda *_: "sha256:there")
    monkeypatch.setattr(images.machine, "install", lambda _: None)
    images.build(Home(tmp_path), "localhost/a:dev", ROOT / "Dockerfile.controller", ROOT, [], {})
    original = (ROOT / "Dockerfile.controller").read_text()
    assert built["dockerfile"] == re.sub("@sha256:[0-9a-f]{64}", "", original) != original


@pytest.mark.parametrize(("status", "told"), [(0, ""), (3, "hack/release: continuing without images\n")])
def test_a_release_is_complete_without_images(
    status: int, told: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "hack").mkdir()
    (tmp_path / "hack" / "images").write_text(f"raise SystemExit({status})")
    script("release").build_images(tmp_path, tmp_path, "localhost", "1.0")
    assert capfd.readouterr().err == told


def test_a_release_fails_when_an_image_cannot_be_built(tmp_path: Path) -> None:
    (tmp_path / "hack").mkdir()
    (tmp_path / "hack" / "images").write_text("raise SystemExit(1)")
    with pytest.raises(subprocess.CalledProcessError):
        script("release").build_images(tmp_path, tmp_path, "localhost", "1.0")


def test_only_the_learner_gets_the_build_of_pytorch_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    build_arguments = script("images").build_arguments
    monkeypatch.setenv("TORCH_BUILD", "")
    assert build_arguments("learner", ["FRAMEWORK=torch"]) == ["TORCH_BUILD=", "FRAMEWORK=torch"]
    assert build_arguments("operator", []) == []
    monkeypatch.delenv("TORCH_BUILD")
    assert build_arguments("learner", []) == []


def test_a_release_has_images_for_the_named_platform(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "hack").mkdir()
    (tmp_path / "hack" / "images").write_text("import sys; print(*sys.argv[-2:])")
    script("release").build_images(tmp_path, tmp_path, "localhost", "1.0", "linux/amd64")
    assert capfd.readouterr().out == "--platform linux/amd64\n"


def test_make_venv_says_what_to_do_with_a_python_that_the_pins_do_not_support() -> None:
    problem = script("check-python").problem
    assert problem(tuple(map(int, (ROOT / ".python-version").read_text().split(".")))) is None
    assert "make PYTHON=python3." in problem((3, 9))
    assert "pip install" not in problem((3, 9))
    assert "pip install '.[local,sklearn]'" in problem((3, 99))


def test_an_old_python_is_refused_with_advice(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "version_info", (3, 9, 0))
    with pytest.raises(SystemExit, match="make images PYTHON="):
        script("images")


@dataclass
class Laptop:
    """Runs `hack/images` on an arm64 machine whose programs only record their commands."""

    engines: set[str] = field(default_factory=lambda: {"docker"})
    docker_version: str = "Docker version 28.2.2"
    context: str = "production"
    nodes: str = "amd64 amd64"
    can_run_own_cluster: bool = False
    builds_fail: bool = False
    commands: list[str] = field(default_factory=list)
    variables: Mapping[str, str] | None = None
    """The added environment variables of the last command."""

    def images(self, *arguments: str) -> int:
        program = script("images")
        replaced = {"answers": self.engines.__contains__, "_output_of": self._output_of}
        with (
            mock.patch.multiple(program, **replaced, run=self._run, run_visibly=self._run),
            mock.patch.object(program.machine, "unsuitable", return_value=None if self.can_run_own_cluster else "no"),
            mock.patch.object(program.images, "build", lambda _, name, *__: self._run("buildah", "build", name)),
            mock.patch.object(program.images, "push", lambda _, name: self._run("buildah", "push", name)),
            mock.patch("platform.machine", return_value="arm64"),
        ):
            return program.main(["operator", *arguments])

    def _output_of(self, *command: str) -> str:
        return {
            ("docker", "--version"): self.docker_version,
            ("kubectl", "config"): self.context,
            ("kubectl", "get"): self.nodes,
            ("minikube", "status"): "Running" if self.context == "minikube" else "",
        }[command[:2]]

    def _run(self, *words: object, env: Mapping[str, str] | None = None, **_: object) -> None:
        self.commands.append(" ".join(map(str, words)).removesuffix(f" -f {ROOT}/Dockerfile.operator {ROOT}"))
        self.variables = env
        if self.builds_fail and "build" in words:
            raise ClusterError("the build failed")


@pytest.fixture
def laptop(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Laptop:
    for variable in (*images.PIP_VARIABLES, "KIND_EXPERIMENTAL_PROVIDER"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setenv("METISFL_CLUSTER_HOME", str(tmp_path / "cluster"))
    return Laptop()


PUSH = ("--push", "registry.example/team")
PUSHED = "registry.example/team/metisfl-operator:dev"


def test_a_machine_that_builds_no_images_is_told_what_is_missing(
    laptop: Laptop, capsys: pytest.CaptureFixture[str]
) -> None:
    laptop.engines = set()
    assert laptop.images() == 3
    assert "install or start Docker or Podman" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("answering", "provider", "chosen"),
    [({"docker", "podman"}, "", "docker"), ({"podman"}, "", "podman"), ({"docker", "podman"}, "podman", "podman")],
)
def test_kind_gets_an_archive_from_the_engine_that_it_uses(
    answering: set[str], provider: str, chosen: str, laptop: Laptop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KIND_EXPERIMENTAL_PROVIDER", provider)
    laptop.engines = answering
    assert laptop.images("--kind", "metisfl") == 0
    build, save, load = laptop.commands
    assert build == f"{chosen} build -t localhost/metisfl-operator:dev"
    assert save.startswith(f"{chosen} save --output")
    assert load == f"kind load image-archive --name metisfl {save.split()[3]}"
    assert laptop.variables == {"KIND_EXPERIMENTAL_PROVIDER": chosen}


@pytest.mark.parametrize("engine", ["docker", "podman"])
@pytest.mark.parametrize(
    ("context", "status", "loader"),
    [
        ("k3d-lab", 0, "k3d image import --cluster lab"),
        ("minikube", 0, "minikube image load --profile minikube"),
        ("", 0, None),
        ("production", 1, None),
    ],
)
def test_images_are_loaded_into_the_current_cluster_or_the_command_fails(
    engine: str, context: str, status: int, loader: str | None, laptop: Laptop, tmp_path: Path
) -> None:
    laptop.engines, laptop.context = {engine}, context
    assert laptop.images() == status
    if loader is None:
        assert laptop.commands == [f"{engine} build -t localhost/metisfl-operator:dev"]
    else:
        assert laptop.commands[-1].startswith(f"{loader} {tmp_path}/")


@pytest.mark.parametrize(("engine", "status"), [("docker", 0), ("podman", 1)])
def test_the_cluster_of_docker_desktop_only_sees_the_images_of_docker(engine: str, status: int, laptop: Laptop) -> None:
    laptop.engines, laptop.context = {engine}, "docker-desktop"
    assert laptop.images() == status
    assert len(laptop.commands) == 1


@pytest.mark.parametrize(
    ("engines", "context", "arguments", "chosen"),
    [
        ({"podman"}, "", (), "buildah"),
        ({"podman"}, "minikube", (), "podman"),
        ({"podman"}, "", (*PUSH, "--platform", "arm64"), "podman"),
        (set(), "", (*PUSH, "--platform", "arm64"), "buildah"),
    ],
)
def test_podman_leaves_the_images_for_hack_cluster_to_buildah(
    engines: set[str], context: str, arguments: tuple[str, ...], chosen: str, laptop: Laptop
) -> None:
    laptop.engines, laptop.context, laptop.can_run_own_cluster = engines, context, True
    assert laptop.images(*arguments) == 0
    assert laptop.commands[0].startswith(f"{chosen} build")


@pytest.mark.parametrize("engine", ["docker", "podman"])
@pytest.mark.parametrize(
    ("nodes", "arguments", "platform"),
    [
        ("amd64 amd64", (), "linux/amd64"),
        ("arm64 s390x", (), "linux/arm64"),
        ("", (), "linux/amd64"),
        ("amd64", ("--platform", "linux/arm64/v8"), "linux/arm64"),
    ],
)
def test_images_are_pushed_for_the_platform_of_the_nodes(
    engine: str, nodes: str, arguments: tuple[str, ...], platform: str, laptop: Laptop
) -> None:
    laptop.engines, laptop.nodes = {engine}, nodes
    assert laptop.images(*PUSH, *arguments) == 0
    assert laptop.commands == [f"{engine} build -t {PUSHED} --platform {platform}", f"{engine} push {PUSHED}"]


def test_docker_pushes_one_image_for_nodes_of_two_platforms(laptop: Laptop) -> None:
    laptop.nodes = "arm64 amd64"
    assert laptop.images(*PUSH) == 0
    assert laptop.commands == [f"docker buildx build --push -t {PUSHED} --platform linux/amd64,linux/arm64"]


@pytest.mark.parametrize("engines", [{"podman"}, {"docker", "podman"}], ids=["podman", "podman-docker"])
def test_podman_pushes_a_new_manifest_list_for_two_platforms(engines: set[str], laptop: Laptop) -> None:
    laptop.engines, laptop.docker_version = engines, "podman version 4.3.1"
    for _ in range(2):
        assert laptop.images(*PUSH, "--platform", "amd64,arm64") == 0
    manifest = laptop.commands[0].split()[3]
    assert laptop.commands[:3] == [
        f"podman build --manifest {manifest} --platform linux/amd64,linux/arm64",
        f"podman manifest push --all {manifest} docker://{PUSHED}",
        f"podman manifest rm {manifest}",
    ]
    assert manifest not in laptop.commands[3]


@pytest.mark.parametrize(("registry", "is_verified"), [("localhost:5000", False), ("localhost.example:5000", True)])
def test_podman_only_uses_plain_http_on_this_machine(registry: str, is_verified: bool, laptop: Laptop) -> None:
    laptop.engines = {"podman"}
    assert laptop.images("--push", registry) == 0
    assert ("--tls-verify=false" not in laptop.commands[-1]) is is_verified


@pytest.mark.parametrize(("nodes", "needs_emulator"), [("amd64", True), ("arm64", False)])
def test_a_failed_build_for_another_platform_names_the_emulator(
    nodes: str, needs_emulator: bool, laptop: Laptop, capsys: pytest.CaptureFixture[str]
) -> None:
    laptop.nodes, laptop.builds_fail = nodes, True
    assert laptop.images(*PUSH) == 1
    assert len(laptop.commands) == 1
    assert ("no emulator for linux/amd64" in capsys.readouterr().err) is needs_emulator


def test_buildah_pushes_no_image_that_the_nodes_cannot_run(laptop: Laptop, capsys: pytest.CaptureFixture[str]) -> None:
    laptop.engines, laptop.can_run_own_cluster = set(), True
    assert (laptop.images(*PUSH), laptop.commands) == (3, [])
    assert "building for linux/amd64 needs Docker or Podman" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("platform", "words"), [("darwin/arm64", "name linux/amd64 or linux/arm64"), ("amd64,arm64", "can only be pushed")]
)
def test_platforms_that_cannot_be_built_are_refused(
    platform: str, words: str, laptop: Laptop, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        laptop.images("--platform", platform)
    assert words in capsys.readouterr().err


def test_make_passes_its_variables_to_the_script() -> None:
    command = ["make", "--dry-run", "images", "PUSH=a.example", "TAG=1", "PLATFORM=arm64"]
    printed = subprocess.check_output(command, cwd=ROOT, text=True, timeout=60)
    assert "hack/images --push a.example --tag 1 --platform arm64" in printed
