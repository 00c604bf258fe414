"""Adds the time of each folder of tests to what pytest's `--durations` prints."""

from collections import Counter
from itertools import chain
from pathlib import PurePath

import pytest


def pytest_terminal_summary(terminalreporter, config):
    if config.getoption("durations") is None:
        return
    seconds: Counter[str] = Counter()
    for report in chain.from_iterable(terminalreporter.stats.values()):
        if isinstance(report, pytest.TestReport):
            folder = "/".join(PurePath(report.fspath).parent.parts[:3])
            seconds[folder] += report.duration
    terminalreporter.section("time of each folder, added over all workers")
    for folder, total in seconds.most_common():
        terminalreporter.line(f"{total:7.1f}s {folder}")
