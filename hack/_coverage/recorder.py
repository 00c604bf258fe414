"""Records the lines that this process and its forks run.

coverage.py saves its data when a process exits, but our tests kill many of theirs. Here, each source file has a record
with one byte for each line, which all processes map into their memory. A line reports itself only once, so the tests
run at nearly their usual speed. A process that may not open the records, such as a confined learner, is not measured.
"""

import sys
from io import FileIO
from mmap import mmap
from types import CodeType
from zlib import crc32


def record_name(relative_path: str, source: bytes) -> str:
    """Return the file name of a record. It changes with the source, whose lines may then have other numbers."""
    return f"{relative_path.replace('/', '.')}.{crc32(source):08x}"


def start(root: str, packages: list[str], folder: str) -> None:
    """Record the lines of `packages`, which are paths below `root`, in the records that exist in `folder`."""
    monitoring = sys.monitoring
    tool = monitoring.COVERAGE_ID
    if monitoring.get_tool(tool):
        return  # Python reads the .pth files of a virtual environment twice.
    prefixes = tuple(f"{root}/{package}/" for package in packages)
    records: dict[str, mmap] = {}

    def on_start(code: CodeType, _offset: int) -> object:
        path = code.co_filename
        if not path.startswith(prefixes):
            return monitoring.DISABLE
        if path not in records:
            try:
                with FileIO(path) as source:
                    name = record_name(path.removeprefix(f"{root}/"), source.read())
                with FileIO(f"{folder}/{name}", "r+") as record:
                    records[path] = mmap(record.fileno(), 0, trackfd=False)
            except OSError:
                return monitoring.DISABLE
        monitoring.set_local_events(tool, code, monitoring.events.LINE)
        return monitoring.DISABLE

    def on_line(code: CodeType, line: int) -> object:
        records[code.co_filename][line] = 1
        return monitoring.DISABLE

    monitoring.use_tool_id(tool, "line-coverage")
    monitoring.register_callback(tool, monitoring.events.PY_START, on_start)
    monitoring.register_callback(tool, monitoring.events.LINE, on_line)
    monitoring.set_events(tool, monitoring.events.PY_START)
