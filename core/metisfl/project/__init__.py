"""The files of a user's project: which are code or settings and not data or secrets, and the copy that a run keeps."""

RUNS_FOLDER = "metisfl-runs"
"""The folder for the output of runs that name no other."""

RUN_MARKER = ".metisfl-run.json"
"""The file that marks the output folder of a run."""
