"""Reaches the API server of a kubeconfig context in the way that kubectl does.

`kubeconfig` reads the files, `credentials` obtains the user's token or certificate, and `proxies` opens a socket to the
server. `building.build_connection` combines them, for HTTP requests and websockets alike.

The Kubernetes client for Python is not used for this, because it differs from kubectl in which context is current, in
how it runs plug-ins, and in its proxies. It also ignores impersonation, and connects websockets by other rules than
requests. kr8s 0.20 takes the namespace of the current context even if another context is chosen, sends requests for a
cluster on loopback to HTTPS_PROXY, ignores token files and impersonation, and leaves the user's private key in the
temporary folder. tests/integration/operator/test_kubeconfigs.py compares this package with kubectl.
"""
