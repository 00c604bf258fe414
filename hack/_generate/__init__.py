"""The code of the commands in hack/ that write generated files. `make generate` runs all of them.

Each module has functions that return a file's text, which tests compare with the committed file, and a `main` that
writes it.
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
