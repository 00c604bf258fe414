"""Checks of a learner's data, settings and training, and the advice that is added to its errors.

A module belongs here if it only observes and reports. It never changes a model or a result.
"""
