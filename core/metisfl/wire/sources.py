"""The constants of `JoinResponse.source_partitions` and `SourceFingerprint`."""

DATA = "data"
"""The learner parameter that usually names the data. A site's data set is passed in it."""

UNNAMED = "*"
"""Stands for the data that no parameter names, and whose path is unknown."""

ROOT = "/"
"""A key that begins with this is a folder of a learner's pod. It stands for the paths in it that no parameter names,
except for those in another such folder."""

FINGERPRINT_PARTS = 32
