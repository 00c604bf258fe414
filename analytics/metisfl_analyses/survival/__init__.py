"""Kaplan-Meier curves and log-rank tests."""
