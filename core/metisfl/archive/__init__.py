"""Archives of federations: a tar file with everything that a controller needs to continue, verified before it is used.

Any tar program can list and unpack an archive. This package accepts only a subset of the format: the first member is
the manifest, the other members follow in the order of the manifest, and their names come from a fixed set. So no name
can point outside of the target directory.
"""

from metisfl.archive.manifest import ArchiveError, Manifest, Member
from metisfl.archive.reading import check_no_pickles, unpack, verify
from metisfl.archive.writing import archive_bytes, write

__all__ = ["ArchiveError", "Manifest", "Member", "archive_bytes", "check_no_pickles", "unpack", "verify", "write"]
