"""Metrics over the held-out examples of all sites, computed from sums. Pure."""
