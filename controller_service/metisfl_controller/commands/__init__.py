"""Commands of `metisfl` that need the controller's code."""
