"""The client of the Kubernetes API server. It makes requests, and knows nothing about what a pass does with them."""
