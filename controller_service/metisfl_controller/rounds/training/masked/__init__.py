"""Synchronous rounds with secure aggregation: the key exchange, and the opening of the masked sum."""
