"""The paths and the content of an archive in a cluster."""

from tests.support.archives import archive

OBJECT = "/apis/metisfl.dev/v1alpha1/namespaces/lab/federations/digits"
PROXY = "/api/v1/namespaces/lab/services/http:digits-controller:http/proxy/v1/archive"
CONTENT = archive()
