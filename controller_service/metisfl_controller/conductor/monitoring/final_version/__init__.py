"""Who has made the version with which a run ends, and warnings about it."""
