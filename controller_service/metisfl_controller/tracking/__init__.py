"""Sends the committed history to experiment trackers in the background: spec.tracking."""
