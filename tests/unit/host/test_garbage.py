import subprocess
import sys

import pytest

PROGRAM = """
import os, sys
from metisfl.host.garbage import skip_collections_at_exit
class Cycle:
    def __del__(self, write=os.write): write(1, b"collected")
cycle = Cycle()
cycle.itself = cycle
del cycle
sys.modules[sys.argv[1]] = sys
skip_collections_at_exit()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, the open files are unknown")
@pytest.mark.parametrize(("imported", "printed"), [("other", b""), ("triton", b"collected")])
def test_garbage_is_collected_at_exit_only_if_triton_would_report_it(imported, printed):
    assert subprocess.check_output([sys.executable, "-c", PROGRAM, imported], timeout=60) == printed
