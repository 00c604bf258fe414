"""Access to federations in a cluster for the command line, with the user's kubeconfig and permissions."""


class ClusterError(Exception):
    """The cluster cannot be reached or refuses a request. The message says why and what to do."""
