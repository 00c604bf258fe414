"""A small disk of the suite's own, an ext4 file system in a file: it can be full, or turn read-only while in use."""

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

_BYTES = 64 << 20


@dataclass
class Disk:
    """Mounted at `folder`/disk."""

    folder: Path

    def __post_init__(self) -> None:
        self.root = self.folder / "disk"
        self.root.mkdir()
        self._image = self.folder / "disk.img"
        with self._image.open("wb") as file:
            file.truncate(_BYTES)
        _run("mkfs.ext4", "-q", "-F", "-m", "0", str(self._image))
        self._mount()

    @staticmethod
    def why_not() -> str:
        """Why this machine cannot have one; empty when it can."""
        if os.geteuid() != 0:
            return "a disk of the suite's own has to be mounted, which needs root"
        if not Path("/dev/loop-control").exists():
            return "a disk of the suite's own needs loop devices, and there are none"
        return ""

    def fill(self) -> None:
        """Until not a byte is left."""
        descriptor = os.open(self.root / "filler", os.O_WRONLY | os.O_CREAT)
        try:
            block = bytes(1 << 20)
            while block:
                try:
                    os.write(descriptor, block)
                except OSError:
                    block = block[: len(block) // 2]
        finally:
            os.close(descriptor)

    def turn_read_only(self) -> None:
        """As after an error of the device: what was not synced is lost."""
        device = next(line.split()[0] for line in _mounts() if line.split()[1] == str(self.root))
        Path(f"/sys/fs/ext4/{Path(device).name}/trigger_fs_error").write_text("a test of MetisFL")

    def mend(self) -> None:
        """Nobody may use it meanwhile. What had reached the disk is there."""
        _run("umount", str(self.root))
        # A copy, as the old file system may live on: mount namespaces that others made meanwhile have it, too.
        copy = self._image.with_suffix(".copy")
        _run("cp", "--sparse=always", str(self._image), str(copy))
        copy.replace(self._image)
        self._mount()
        (self.root / "filler").unlink(missing_ok=True)

    def close(self) -> None:
        """It vanishes, also where a test that failed still uses it."""
        _run("umount", "--lazy", str(self.root))

    def _mount(self) -> None:
        _run("mount", "-o", "loop,errors=remount-ro", str(self._image), str(self.root))


def _mounts() -> list[str]:
    return Path("/proc/mounts").read_text().splitlines()


def _run(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True)
