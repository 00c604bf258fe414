"""Rounds of a large model with sites that train, and the memory and disk that they need.

`python -m benchmarks.large` starts each system as a user would, and watches it from outside. The modules `with_*` and
`nvflare_*` run inside the systems, so they and what they import (`cases`, `work`) need only PyTorch, NumPy and that
system.
"""
