"""Turns uploads into versions of the model: validates them, adds them up, commits the result, and serves it."""
