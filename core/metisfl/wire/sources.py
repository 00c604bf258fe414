"""The constants of `JoinResponse.source_partitions` and `SourceFingerprint`."""

DATA = "data"
"""The learner parameter that usually names the data. A site's data set is passed in it."""

UNNAMED = "*"
"""Stands for the data that no parameter names, such as a path in the learner's code."""

FINGERPRINT_PARTS = 32
