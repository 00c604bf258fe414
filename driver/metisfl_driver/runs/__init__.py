"""One interface to a run, whether it lies in a folder, in an archive or in a cluster.

`opening.open_run` decides what an argument names, and yields an `interface.Run`. Only `cluster` imports Kubernetes.
"""


class RunAccessError(Exception):
    """A run cannot be found or read, or cannot do what was asked. The message says why and what to do."""


class NoStatisticsError(RunAccessError):
    """The run has no statistics of a table."""
