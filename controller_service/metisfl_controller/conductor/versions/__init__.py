"""The way from an upload to a version of the model: validation, folding, committing, and serving it to learners."""
