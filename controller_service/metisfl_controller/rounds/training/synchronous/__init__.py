"""Protocols Synchronous and SemiSynchronous: rounds with participants, a quorum and a deadline."""
