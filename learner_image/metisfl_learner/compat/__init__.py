"""Keeps learners that were written for earlier releases working."""
