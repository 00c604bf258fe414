"""Compares the project for conversations with plain training. `__main__` says how."""
