"""The archives of what each release has stored, and the facts about them that the tests need.

`recording` writes the last one. The history of this folder has the programs that wrote the earlier ones. The keys in
the archives protect nothing.

| folder | releases | content |
|---|---|---|
| the whole archive | 0.1.0 | a state directory with a server optimiser, its archive, and what the controller said |
| `masks`, `aggregator`, `masks-and-aggregator` | 0.2.0.dev | runs stopped in round 3, with archives and no keys |
| `ckks`, `table` | 0.2.0 | the same, with a model key, and with the rows that the learners got |
| `simulation` | 0.2.0 | a complete simulation of two rounds |
| `sites` | 0.2.0 | a run with differential privacy, and the homes of two sites, killed in their third training |
| `analyses/NAME` | since 0.3.0 | the `trial` with masks and its site `c`, interrupted in the analysis NAME |
| `analyses/complete` | since 0.3.0 | the same after its end, with an archive and the CSV files of its results |
| `offers` | since 0.3.0 | a coordinator, an inbox, and a site that was killed with a study in each of `STATES` |
| `interface.json` | since 0.3.0 | commands, Python names, REST paths and fields, as `interface` describes them |
| `script` | 0.4.0 to 0.7.0, since 0.10.0 | a run of `kept_script`, interrupted in round 3 |
| `projects/NAME` | 0.5.0 to 0.7.0, since 0.10.0 | a project of `metisfl new`, its run `trained`, and predictions |
| `asynchronous` | 0.5.0 to 0.7.0, since 0.10.0 | a run with the defaults of protocol Asynchronous, stopped half-way |
| `examples` | 0.5.0 | a complete run whose learner has recorded the fingerprints of its examples |
| `departed` | 0.6.0 | a run that was stopped half-way, after its external site had left |
| `masked` | 0.8.0 | a run with masked metrics and a kept settings file, stopped half-way |
| `clusters` | since 0.9.0 | the example of that name, with a run and its archive, which have named models |
| `votes` | 0.9.0 | a run of four sites that have chosen version 3 by their votes |
| `gradient-steps` | since 0.10.0 | a run stopped between two gradient steps, its archive, and a whole run's model |
| `sweeps/finished`, `sweeps/interrupted` | since 0.10.0 | a sweep of `STRIDES`, and one stopped in its second run |
| `default-masks` | since 0.11.0 | a run that has got masks by default, and its three sites, killed in round 3 |
| `fault` | since 0.11.0 | a run that has failed with the fault ModelDiverged, and its archive |
| `behaviour.json` | since 0.11.0 | what `behaviour` has observed |
"""

import json
import tarfile
from pathlib import Path
from typing import Any

from tests.integration.released.release import since

_FOLDER = Path(__file__).parent
STORED_0_1 = _FOLDER / "stored_0_1.tar.gz"
STORED_0_2_DEV = _FOLDER / "stored_0_2_dev.tar.gz"
STORED_0_2 = _FOLDER / "stored_0_2.tar.xz"
FAULTS_0_11 = _FOLDER / "faults_0_11.tar.xz"
"""Runs of 0.11.0 on `rows.csv`, without their keys. `diverged` has failed with ModelDiverged, and `accepted` has
accepted that. Both have an archive. In `round` and `constructor`, the learner has stopped there with UnitsDiffer."""
ARCHIVES = {
    version: _FOLDER / f"stored_{version.removesuffix('.0').replace('.', '_')}.tar.xz" for version in since("0.3.0")
}
"""The archives that have `analyses` and `offers`, by version."""

RUN = ("run", "federation.yaml", "--output", "run", "--no-progress")
"""The command that has started a stored run."""

JOINS = [("join", "run/bundles/site.yaml", "--state-dir", f"site-{number}") for number in range(3)]
"""The commands of the sites in `default-masks`."""

STORED_ROUNDS, ROUNDS = 2, 4

VERSIONS = 14
"""The number of versions after which the asynchronous run ends."""

INTERRUPTED = {"odds": 3, "hazards": 3, "risk": 5, "spread": 2}
"""The step of each analysis that the site did not answer."""

STATES = {"finished": "ended", "halfway": "running", "postponed": "paused", "unwanted": "declined", "unread": "waiting"}
"""The state of each study in `offers`. The offer of `unread` is only in the inbox."""

MAX_TRAININGS = 20
"""The limit in the policy of the site in `offers`."""

STRIDES = (1, 2, 3)
SWEEP = (
    *("sweep", "federation.yaml", "--output", "out", "--no-progress", "--jobs", "1"),
    *("--vary", f"learner.parameters.stride={','.join(map(str, STRIDES))}"),
)
"""The command that has started the stored sweeps."""


def stored_json(version: str, name: str) -> Any:
    """Return the content of one file in a release's archive."""
    with tarfile.open(ARCHIVES[version]) as archive:
        return json.load(archive.extractfile(f"./{name}"))
