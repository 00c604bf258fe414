"""Access to federations in a cluster for the command line, with the user's kubeconfig and permissions."""

from collections.abc import Callable

Progress = Callable[[str, int, int], None]
"""Is told the current step, how many of its bytes are done, and how many it has. A step that only waits has none."""


class ClusterError(Exception):
    """The cluster cannot be reached or refuses a request. The message says why and what to do."""
