"""The headline benchmark: learners that evaluate and train the same model in this project, Flower and NVIDIA FLARE.

`python -m benchmarks.compare.training` starts each system as a user would, and watches it from outside. The modules
`with_*` and `nvflare_app` run inside the systems, so they and what they import (`cases`, `models`, `work`, `rounds`)
need only PyTorch, NumPy and that system.
"""
