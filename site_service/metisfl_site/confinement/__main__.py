"""Runs Python in the confinement of a site's model. `metisfl_driver.prediction.process` starts this process.

The first line of its standard input is a JSON object with the `confinement` file, the further `readable` paths and the
`arguments` for this process's own interpreter, which reads the rest.
"""

import json
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from metisfl_site.confinement.gaps import ConfinementError
from metisfl_site.confinement.supervisor import Confinement, run_confined


def main() -> int | str:
    with open(0, "rb", buffering=0, closefd=False) as unbuffered:
        request = json.loads(unbuffered.readline())
    try:
        stored = Confinement.model_validate_json(Path(request["confinement"]).read_bytes())
        # The user has named these paths, so they are readable even if they are another data set of the site.
        named = [Path(path).resolve() for path in request["readable"]]
        hidden = [path for path in stored.hidden if path.resolve() not in named]
        confinement = stored.model_copy(update={"readable": [*stored.readable, *named], "hidden": hidden})
        with TemporaryDirectory(prefix="metisfl-", ignore_cleanup_errors=True) as scratch:
            return run_confined(confinement, Path(scratch), [sys.executable, *request["arguments"]])
    except (ConfinementError, OSError, ValueError) as error:
        return f"the study's code cannot be confined as {request['confinement']} requires: {error}"


if __name__ == "__main__":
    sys.exit(main())
