"""Users' code: its entrypoints, the commands of scripts, its digests, and the copies that a run keeps.

`metisfl.workspace`, which unpacks it in a pod, is outside this package because pods start that module by its name.
"""
