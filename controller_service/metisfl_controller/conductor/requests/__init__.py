"""Rounds that an aggregator requests from its group's controller, and their results."""
