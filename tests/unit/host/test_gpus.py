"""Which GPUs a process has, on machines that are folders with device files."""

import pytest

from metisfl.host import gpus

TWO = ("dev/nvidiactl", "dev/nvidia-uvm", "dev/nvidia2", "dev/nvidia5")


@pytest.mark.parametrize(
    ("files", "variable", "expected"),
    [
        ((), None, []),
        ((), "0", []),
        (TWO, None, ["0", "1"]),
        (TWO, "1, GPU-8f6c", ["1", "GPU-8f6c"]),
        (TWO, "", []),
        (TWO, "1,-1,0", ["1"]),
        (("dev/dxg",), None, []),
        (("dev/dxg", "usr/lib/wsl/lib/libcuda.so.1"), None, ["0"]),
    ],
)
def test_visible_gpus(files, variable, expected, tmp_path, monkeypatch):
    monkeypatch.setattr(gpus, "_ROOT", tmp_path)
    for name in files:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    assert gpus.visible_gpus({} if variable is None else {"CUDA_VISIBLE_DEVICES": variable}) == expected


def test_a_gpu_that_may_not_be_opened_does_not_count(tmp_path, monkeypatch):
    monkeypatch.setattr(gpus, "_ROOT", tmp_path)
    (tmp_path / "dev").mkdir()
    for index in range(4):
        (tmp_path / f"dev/nvidia{index}").touch()
    # A file's mode would not stop root, as a control group does.
    monkeypatch.setattr(gpus.os, "access", lambda path, mode: path.name == "nvidia2")
    assert gpus.visible_gpus({}) == ["0"]
