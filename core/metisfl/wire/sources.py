"""The keys of `JoinResponse.source_partitions` that have a meaning of their own."""

DATA = "data"
"""The learner parameter that usually names the data. A site's data set is passed in it."""

UNNAMED = "*"
"""Stands for the data that no parameter names, such as a path in the learner's code."""
