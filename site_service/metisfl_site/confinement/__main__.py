"""Runs a command in the confinement of a site's model. `metisfl_driver.prediction.confined` starts this process.

Its standard input is a JSON object with the `confinement` file, the further `readable` paths, the `scratch` folder and
the `command`.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from metisfl_site.confinement.gaps import ConfinementError
from metisfl_site.confinement.supervisor import Confinement, run_confined


def main() -> int | str:
    request = json.load(sys.stdin)
    try:
        stored = Confinement.model_validate_json(Path(request["confinement"]).read_bytes())
        # The user has named these paths, so they are readable even if they are another data set of the site.
        named = [Path(path).resolve() for path in request["readable"]]
        hidden = [path for path in stored.hidden if path.resolve() not in named]
        confinement = stored.model_copy(update={"readable": [*stored.readable, *named], "hidden": hidden})
        return run_confined(confinement, Path(request["scratch"]), request["command"])
    except (ConfinementError, OSError, ValueError) as error:
        return f"the study's code cannot be confined as {request['confinement']} requires: {error}"


if __name__ == "__main__":
    sys.exit(main())
