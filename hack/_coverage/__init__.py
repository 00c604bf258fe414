"""Measures which lines the tests reach, in all of their processes. `hack/line-coverage` is the command."""
