"""Secrets that a library reads by path never reach a disk on Linux, and are gone afterwards everywhere."""

import os
import sys

import pytest

from metisfl.host.memory_files import memory_path


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has files in memory")
def test_a_key_stays_in_memory_also_with_the_python_of_conda_forge(monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with memory_path(b"key") as path:
        assert path.read_bytes() == b"key"
        assert str(path.readlink()).startswith("/memfd:")
        assert not os.get_inheritable(int(path.name))
    assert not path.exists()


def test_other_systems_get_a_file_in_a_private_folder(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    with memory_path(b"key") as path:
        assert path.read_bytes() == b"key"
        assert path.parent.stat().st_mode & 0o077 == 0
    assert not path.parent.exists()
