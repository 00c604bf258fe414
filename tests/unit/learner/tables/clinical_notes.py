"""A table with a column of free text, and its rows."""

import pandas as pd

from tests.unit.learner.tables.sites import category

NOTE = {"name": "note", "type": "Text"}


def declared(*others, person=None, statistics="BeforeTraining", **text):
    table = {"columns": [NOTE, *others, category("ill", "no", "yes")], "target": "ill", "statistics": statistics}
    return table | {"text": text} | ({"person": person} if person else {})


def without_counts(*others, encoding="Tf", **fields):
    return declared(*others, statistics="Disabled", encoding=encoding, **fields) | {"scaling": "None"}


def notes(*last_notes):
    """Return 30 notes of 15 persons, and then `last_notes` of one more person."""
    texts = [f"{['mild', 'severe'][row % 2]} cough on day {row}" for row in range(30)]
    persons = [*(row // 2 for row in range(30)), *[99] * len(last_notes)]
    return pd.DataFrame({"note": [*texts, *last_notes], "id": persons, "ill": "yes"})
