"""The headline benchmark: learners that evaluate and train the same model in this project and in other systems.

`python -m benchmarks.compare.training` starts each system as a user would, and watches it from outside. The modules
`with_*`, `flower_*` and `nvflare_*` run inside the systems, so they and what they import (`cases`, `models`, `work`,
`rounds`, `services`) need only PyTorch, NumPy and that system.
"""
