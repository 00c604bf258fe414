"""Sites that have the data of the tutorial."""

import shutil
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
SITES = ["site-a", "site-b", "site-c"]


def with_tutorial(group, **changes):
    """Gives the sites the tutorial's tables, and returns its spec."""
    example = ROOT / "examples" / "own-data"
    for name in ("learner.py", "model.py", "predict.py"):
        shutil.copy(example / name, group.project)
    for name in group.names:
        dataset = {"parameters": {"data": str(example / "data" / f"hospital-{name[-1]}.csv")}, **changes}
        group.edit(name, lambda spec, dataset=dataset: spec["datasets"]["values"].update(dataset))
        group.serve(name)
    spec = yaml.safe_load((example / "federation.yaml").read_text())["spec"]
    learner = spec["learner"] | {"dataset": "values", "files": ["predict.py"]}
    return {"learner": learner, "table": spec["table"], "training": spec["training"]}
