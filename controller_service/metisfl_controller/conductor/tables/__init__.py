"""What the controller does for `spec.table`: statistics and analyses, their sums, and the preparation of the rows.

Learners have no model while they add up statistics, so the sums use the call `Sums` (`sums`, `metisfl/tables`). A
learner's constructor that reads a table before the statistics exist is interrupted, and is called again afterwards.

Analyses (`analyses.py`) share `sums/host.py` with the statistics, but have their own questions and rules of disclosure.
`metisfl_analyses/runner.py` turns each total into the next question, and the learner's `tables/analysed_rows.py`
answers it. Only the current question is stored, and no totals of steps. The federation ends with its analyses.
"""
