"""Analyses of the sites' tables from exact sums: the interface, and the built-in types. Pure.

There is one package for each family of analyses: `regression`, `survival`, `descriptive` and `trees`. In each except
`survival`, `stages` decodes a query, `admit` decides what may be computed, `fit` computes the estimates, and `result`
withholds values that would disclose too much. `fit` is independent of the disclosure thresholds. `view` turns a result
into the tables and figures of `metisfl/api/views.py`.
"""
