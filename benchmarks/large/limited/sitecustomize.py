"""Python runs this at start when its folder is on PYTHONPATH: a controller moves itself into a cgroup.

It must be there before it allocates memory and reads its limit, and `metisfl run` has no option for that.
"""

import os
import sys
from pathlib import Path

if sys.orig_argv[-1] == "metisfl_controller":
    Path(os.environ["COMPARE_CGROUP"], "cgroup.procs").write_text(str(os.getpid()))
