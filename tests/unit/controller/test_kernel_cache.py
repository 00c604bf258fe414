"""Where compiled kernels are looked for, and that one release never uses another's."""

import os
import time
from pathlib import Path

import pytest

from metisfl.spec import FederationFile
from metisfl_controller import kernel_cache
from metisfl_controller.__main__ import _has_rounds
from metisfl_controller.aggregation.compiler_process import CompilerProcess
from metisfl_controller.kernel_cache import prepare

pytestmark = pytest.mark.extended

DIGITS = Path("examples/digits/federation.yaml")

MODERN = "flags\t\t: fpu sse4_1 sse4_2 ssse3 popcnt cx16 avx avx2 bmi1 bmi2 f16c fma abm movbe avx512f\n"


@pytest.fixture
def processor(tmp_path: Path) -> Path:
    path = tmp_path / "cpuinfo"
    path.write_text(f"processor\t: 0\nvendor_id\t: AuthenticAMD\n{MODERN}")
    return path


def environment(tmp_path: Path, **more: str) -> dict[str, str]:
    return {"NUMBA_CACHE_DIR": str(tmp_path / "cache"), **more}


def test_the_folder_belongs_to_the_sources_and_the_compiler(
    tmp_path: Path, processor: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sources = tmp_path / "kernels"
    sources.mkdir()
    monkeypatch.setattr(kernel_cache, "_SOURCES", sources)
    folders = [prepare(environment(tmp_path), processor) for _ in range(2)]
    (sources / "adders.py").write_text("x = 1")
    folders.append(prepare(environment(tmp_path), processor))
    (sources / "adders.py").write_text("x = 2")
    folders.append(prepare(environment(tmp_path), processor))
    # Numba does not find the kernels of another installation.
    monkeypatch.setattr(kernel_cache, "_SOURCES", sources.rename(tmp_path / "elsewhere"))
    folders.append(prepare(environment(tmp_path), processor))
    monkeypatch.setattr(kernel_cache, "version", lambda _: "999")
    folders.append(prepare(environment(tmp_path), processor))
    assert folders[0] == folders[1]
    assert len(set(folders)) == 5
    assert {folder.parent for folder in folders} == {tmp_path / "cache"}


@pytest.mark.parametrize(("variable", "below"), [("HOME", ".cache"), ("XDG_CACHE_HOME", "")])
def test_the_default_is_a_private_folder_in_the_users_cache(tmp_path: Path, variable: str, below: str) -> None:
    folder = prepare({"NUMBA_CACHE_DIR": "", "XDG_CACHE_HOME": "", variable: str(tmp_path)})
    assert folder.parent == tmp_path / below / "metisfl" / "kernels"
    assert folder.parent.stat().st_mode & 0o777 == 0o700


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a folder to another user")
@pytest.mark.parametrize("variable", ["HOME", "NUMBA_CACHE_DIR"])
@pytest.mark.parametrize("which", [".", ".."])
def test_a_folder_of_another_user_is_not_used(tmp_path: Path, variable: str, which: str) -> None:
    os.chown(prepare({variable: str(tmp_path / "a")}) / which, 65534, 65534)
    assert not prepare({variable: str(tmp_path / "a")}).is_relative_to(tmp_path)


@pytest.mark.parametrize(
    ("variable", "which"), [("NUMBA_CACHE_DIR", "."), ("HOME", "."), ("HOME", ".."), ("HOME", "../../..")]
)
def test_a_folder_that_others_can_write_to_is_not_used(
    tmp_path: Path, variable: str, which: str, caplog: pytest.LogCaptureFixture
) -> None:
    shared = (prepare({variable: str(tmp_path)}) / which).resolve()
    shared.chmod(0o777)
    variables = {variable: str(tmp_path)}
    folder = prepare(variables)
    assert not folder.is_relative_to(tmp_path)
    assert f"other users can write to {shared}." in caplog.text
    assert prepare(variables) == folder, "child processes use the same folder"


def test_without_a_usable_home_the_seed_is_copied_to_a_private_folder(tmp_path: Path) -> None:
    (prepare({"NUMBA_CACHE_DIR": str(tmp_path)}) / "fold.nbi").write_bytes(b"compiled")
    folder = prepare({"HOME": os.devnull, "METISFL_KERNEL_SEED": str(tmp_path)})
    assert (folder / "fold.nbi").read_bytes() == b"compiled"
    assert folder.parent.stat().st_mode & 0o777 == 0o700


def test_a_volume_with_the_permissions_of_fs_group_is_used(tmp_path: Path) -> None:
    folder = prepare(environment(tmp_path))
    for path, mode in ((tmp_path, 0o2777), (folder.parent, 0o2775), (folder, 0o2775)):
        path.chmod(mode)
    assert prepare(environment(tmp_path)) == folder


def test_a_child_process_uses_its_parents_folder(tmp_path: Path, processor: Path) -> None:
    variables = environment(tmp_path)
    folder = prepare(variables, processor)
    assert variables["NUMBA_CACHE_DIR"] == str(folder)
    assert prepare(variables, processor) == folder


def test_an_empty_cache_starts_as_a_copy_of_the_seed(tmp_path: Path, processor: Path) -> None:
    baked = prepare({"NUMBA_CACHE_DIR": str(tmp_path / "image")}, processor)
    (baked / "kernels").mkdir(parents=True)
    (baked / "kernels/fold.nbi").write_bytes(b"compiled")
    # As a read-only root of another user would have it.
    baked.chmod(0o555)
    variables = environment(tmp_path, METISFL_KERNEL_SEED=str(tmp_path / "image"))
    folder = prepare(variables, processor)
    assert (folder / "kernels/fold.nbi").read_bytes() == b"compiled"
    # What is there already stays.
    (folder / "kernels/fold.nbi").write_bytes(b"newer")
    (folder / "more").write_bytes(b"")
    prepare(variables, processor)
    assert (folder / "kernels/fold.nbi").read_bytes() == b"newer"
    assert [path.name for path in folder.parent.iterdir()] == [folder.name]


def test_a_seed_of_another_release_is_of_no_use(tmp_path: Path, processor: Path) -> None:
    (tmp_path / "image" / "0123456789abcdef").mkdir(parents=True)
    folder = prepare(environment(tmp_path, METISFL_KERNEL_SEED=str(tmp_path / "image")), processor)
    assert list(folder.iterdir()) == []


def test_kernels_that_nobody_has_started_with_for_long_are_removed(
    tmp_path: Path, processor: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cache = tmp_path / "cache"
    outdated, recent, foreign = cache / "0123456789abcdef", cache / "fedcba9876543210", cache / "somebody's"
    for folder in (outdated, recent, foreign):
        (folder / "kernels").mkdir(parents=True)
        age = kernel_cache.UNUSED_SECONDS + (-60 if folder is recent else 60)
        os.utime(folder, (time.time() - age,) * 2)
    own = prepare(environment(tmp_path), processor)
    assert set(cache.iterdir()) == {recent, foreign, own}
    # A start keeps them, whatever their age.
    os.utime(own, (0, 0))
    prepare(environment(tmp_path), processor)
    monkeypatch.setattr(kernel_cache, "version", lambda _: "999")
    prepare(environment(tmp_path), processor)
    assert own.exists()


def test_kernels_are_compiled_for_the_baseline_where_the_processor_has_it(tmp_path: Path, processor: Path) -> None:
    variables = environment(tmp_path)
    prepare(variables, processor)
    assert variables["NUMBA_CPU_NAME"] == "x86-64-v3"
    assert "+avx2" in variables["NUMBA_CPU_FEATURES"].split(",")
    assert "avx512" not in variables["NUMBA_CPU_FEATURES"]


@pytest.mark.parametrize("text", ["", MODERN.replace(" avx2", ""), "Features\t: fp asimd\n", None])
def test_other_processors_are_left_to_numba(tmp_path: Path, text: str | None) -> None:
    processor = tmp_path / "cpuinfo"
    if text is not None:
        processor.write_text(text)
    variables = environment(tmp_path)
    prepare(variables, processor)
    assert "NUMBA_CPU_NAME" not in variables


def test_a_wish_for_another_processor_is_kept(tmp_path: Path, processor: Path) -> None:
    variables = environment(tmp_path, NUMBA_CPU_NAME="generic")
    prepare(variables, processor)
    assert variables["NUMBA_CPU_NAME"] == "generic"
    assert "NUMBA_CPU_FEATURES" not in variables


def test_another_process_compiles_the_kernels_of_a_federation(
    tmp_path: Path, kernels: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    from metisfl_controller.aggregation.registry import usual_kernels

    monkeypatch.setenv("NUMBA_CACHE_DIR", str(tmp_path))
    needed = set(usual_kernels(FederationFile.read(DIGITS).federation().spec))
    compiled = []
    for _ in range(2):
        with CompilerProcess(DIGITS) as compiler:
            assert sum(compiler.progress()) == len(needed)
        compiled.append({file: file.stat().st_mtime_ns for file in tmp_path.rglob("*.nb?")})
    assert len(compiled[0]) >= len(needed)
    assert compiled[0] == compiled[1], "the second process compiled a kernel again"


def test_a_process_that_cannot_compile_ends(tmp_path: Path) -> None:
    with CompilerProcess(tmp_path / "missing.yaml") as compiler:
        assert list(compiler.progress()) == []


def test_progress_includes_kernels_that_were_compiled_elsewhere(kernels: object) -> None:
    from metisfl_controller.aggregation.kernels.runtime import compiling

    class Recorded:
        compiled = 0

        def compile(self) -> None:
            self.compiled += 1

    needed = [Recorded(), Recorded(), Recorded()]
    assert [step.ready for step in compiling(needed, [1, 1])] == [1, 2, 2, 2, 2]
    assert [step.ready for step in compiling(needed)] == [0, 1, 2]
    assert [kernel.compiled for kernel in needed] == [2, 2, 2]


def test_no_compiler_is_started_for_a_file_that_the_service_will_refuse(tmp_path: Path) -> None:
    (tmp_path / "invalid.yaml").write_text("kind: [")
    assert _has_rounds(DIGITS)
    assert not _has_rounds(tmp_path / "invalid.yaml")
    assert not _has_rounds(tmp_path / "absent.yaml")
