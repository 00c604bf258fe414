"""The controller beside MetisFL 1.0, Flower and NVIDIA FLARE, at the same work on the same machine.

`python -m benchmarks.compare` installs the others into environments of their own, measures all of them, and writes
a file benchmarks/results/compare-PART.json for each part. Modules of `systems` that measure another system run
in its environment, so they and what they import (`work`, `arrays`) need NumPy and that system only. Of MetisFL 1.0
only the controller does: its learners speak through this project's client.

In these parts, the learners do not train. The package `training` has the benchmark in which they do.
"""
