"""Copies model versions to an object store in the background: spec.output.

Deliveries use the library obstore. The alternatives s3fs and fsspec need a version of python-dateutil that conflicts
with the Kubernetes client.

An existing `lineage.json` that cannot be read is never replaced.
"""
