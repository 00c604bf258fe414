"""How kopf and the Kubernetes client verify the API server."""

import ssl

import kopf


class Connection(kopf.ConnectionInfo):
    """A connection that accepts the same certificates as kubectl.

    Python's default is stricter. It refuses the authorities of many MicroK8s and older EKS clusters, which have no key
    usage or no key identifier.
    """

    def as_ssl_context(self) -> ssl.SSLContext:
        context = super().as_ssl_context()
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context
