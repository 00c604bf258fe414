"""A module's tensors: their names, which of them are sent, and how they are read and loaded."""
