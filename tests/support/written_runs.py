"""Writes the folder of a finished run."""

import yaml

from tests.support.local_samples import record

MARKUP = "<img src=x onerror=alert(1)>[bold]"


def write_run(folder, rounds, **spec):
    made = record(rounds)
    federation = yaml.safe_load(made.federation_yaml)
    for name, fields in spec.items():
        federation["spec"][name] = federation["spec"].get(name, {}) | fields
    folder.mkdir(parents=True)
    made = made.model_copy(update={"federation_yaml": yaml.safe_dump(federation)})
    (folder / "summary.json").write_text(made.model_dump_json(by_alias=True), encoding="utf-8-sig")
    return folder
