"""A learner that shows which rows it got."""

import json
from pathlib import Path

from step_learner import StepLearner


class TableLearner(StepLearner):
    """Writes the rows that it got from NAME.csv to NAME.json."""

    def __init__(self, context):
        super().__init__(context)
        file = Path(__file__).with_name(f"{context.learner_id}.csv")
        table = context.table(file, held_out=0.25)
        rows = {"train": [part.tolist() for part in table.train], "test": [part.tolist() for part in table.test]}
        file.with_suffix(".json").write_text(json.dumps(rows))
