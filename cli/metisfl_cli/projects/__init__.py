"""Drafts the files of a new project from templates and from the user's data, for `metisfl new`."""
