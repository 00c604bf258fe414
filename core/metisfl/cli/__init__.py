"""Keeps the import path `metisfl.cli` of earlier releases. The command line is implemented in `metisfl_cli`."""
