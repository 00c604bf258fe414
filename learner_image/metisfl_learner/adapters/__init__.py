"""Adapters: learners whose training loop is already written.

There is one module for each framework, and only that module imports it.
"""
