"""A custom analysis, as the manual of release 0.3.0 shows it."""

from metisfl.extensions import Analysis, Question


class Spread(Analysis):
    """The mean absolute deviation from the mean."""

    def first(self):
        return Question(step=1, centre=0.0)

    def used(self, rows):
        return rows.complete("age")

    def contribute(self, rows, question):
        values = rows["age"][self.used(rows)]
        return {"n": len(values), "sum": values.sum(), "distance": abs(values - question["centre"]).sum()}

    def step(self, question, totals):
        if question["step"] == 1:
            return Question(step=2, centre=totals["sum"] / totals["n"])
        return {"mean": question["centre"], "deviation": totals["distance"] / totals["n"]}
