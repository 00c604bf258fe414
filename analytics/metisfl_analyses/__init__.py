"""Analyses of the sites' tables from exact sums: the interface, and the built-in types. Pure."""
