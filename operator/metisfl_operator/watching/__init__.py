"""Keeps the watched objects in memory, and queues the federations that need a pass after one of them has changed."""
