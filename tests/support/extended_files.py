"""A plug-in for pytest that leaves out the files whose `pytestmark` includes `extended`. `make test` loads it.

`-m "not extended"` deselects the same tests, but only after each worker has imported their files and libraries.
"""

import re
from pathlib import Path

_MARKED = re.compile(r"^pytestmark = (\[[^\]]*)?pytest\.mark\.extended\b", re.MULTILINE)


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    if collection_path.match("test_*.py") and _MARKED.search(collection_path.read_text(encoding="utf-8")):
        return True
    # False would overrule the other reasons to ignore a path, such as `--ignore`.
    return None
