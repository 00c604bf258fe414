"""The controller: schedules rounds, sends tasks to learners, aggregates models, and stores checkpoints."""

import sys

from metisfl.host.first_process import end_on_sigterm

if sys.argv[:1] == ["-m"]:
    # For `python -m metisfl_controller`, this comes before the slow imports.
    end_on_sigterm()
