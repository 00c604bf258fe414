"""Glm and Cox regression. `analysis` runs them, using `admit`, `fit` and `result` in turn."""
