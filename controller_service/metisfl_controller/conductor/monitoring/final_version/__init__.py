"""Warnings about the version with which a run ends."""
