"""Reads and writes YAML, with the types and limits of the Kubernetes tools."""
