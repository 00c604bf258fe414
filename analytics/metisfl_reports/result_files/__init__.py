"""The CSV files with the results of analyses, and the files of a publication, in a local folder or at `spec.output`."""
