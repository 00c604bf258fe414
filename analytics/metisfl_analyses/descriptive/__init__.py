"""Baseline tables. `baseline` runs the analysis, using `admit`, `fit` and `result` in turn."""
