"""Saves the outputs of published models: python -m tests.conformance.predict MODULE:CLASS RESULT.npz PROBLEM=FILE…"""

import pkgutil
import sys
from pathlib import Path

import numpy as np

from tests.conformance.problems import PROBLEMS


def main(suite, result, *models):
    adapter = pkgutil.resolve_name(suite)()
    files = dict(model.split("=", 1) for model in models)
    np.savez(result, **{name: adapter.predict(PROBLEMS[name], Path(file)) for name, file in files.items()})


if __name__ == "__main__":
    main(*sys.argv[1:])
