"""Small packages for tests of requirements, in a folder that pip reads with --find-links or as a web server's index."""

import zipfile
from pathlib import Path


def write_wheel(index: Path, name: str, version: str, *requires: str) -> Path:
    """A package whose only module has `VERSION`. Returns its folder in the index."""
    folder, info = index / name, f"{name}-{version}.dist-info"
    folder.mkdir(parents=True, exist_ok=True)
    fields = ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {version}"]
    with zipfile.ZipFile(folder / f"{name}-{version}-py3-none-any.whl", "w") as wheel:
        wheel.writestr(f"{name}.py", f"VERSION = {version!r}\n")
        wheel.writestr(f"{info}/METADATA", "\n".join([*fields, *(f"Requires-Dist: {each}" for each in requires), ""]))
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{info}/RECORD", "")
    return folder
