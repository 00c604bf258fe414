"""Parameters of `metisfl new` that apply to one of its files, as in -p south.csv:table.missing.chol=0."""

from collections.abc import Collection, Mapping
from pathlib import Path

import click

from metisfl.text import listed
from metisfl_reader.options import PREFIX


def separate_file_parameters(
    parameters: Mapping[str, str], files: Collection[Path], noun: str = "files"
) -> tuple[dict[str, str], dict[Path, dict[str, str]]]:
    """Return the parameters for all files, and each file's own. Raises click.UsageError for an unknown file."""
    shared = {}
    own: dict[Path, dict[str, str]] = {file: {} for file in files}
    for key, value in parameters.items():
        name, separator, option = key.partition(f":{PREFIX}")
        if not separator:
            shared[key] = value
            continue
        matches = [file for file in files if file == Path(name).resolve() or file.name == name]
        if len(matches) != 1:
            raise click.UsageError(f"-p {key}: '{name}' must name one of the {noun} {listed(map(str, files))}")
        own[matches[0]][PREFIX + option] = value
    return shared, own


def prefix_of(file: Path, files: Collection[Path]) -> str:
    """Return the prefix with which a parameter applies only to this one of the `files`."""
    is_name_unique = sum(other.name == file.name for other in files) == 1
    return f"{file.name if is_name_unique else file}:"
