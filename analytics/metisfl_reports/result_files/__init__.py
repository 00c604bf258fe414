"""The files that hold the results of analyses, in a local folder or at `spec.output`."""
