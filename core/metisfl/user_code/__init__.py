"""Users' code: how it is named, imported, identified and kept with a run.

`metisfl.workspace`, which unpacks it in a pod, is outside this package because pods start that module by its name.
"""
