"""`python -m metisfl_operator` is `kopf run` with the operator's handlers, and takes the options of that command."""

import sys

from metisfl.host.first_process import end_on_sigterm

end_on_sigterm()

from kopf.cli import main  # noqa: E402

main(["run", "--module=metisfl_operator.main", "--standalone", *sys.argv[1:]])
