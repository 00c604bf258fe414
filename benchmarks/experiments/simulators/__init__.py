"""Compares `metisfl simulate` with the simulators of Flower and pfl-research (docs/measurements/benchmarks.md).

The clients train a perceptron with 199,210 parameters. With `--parameters`, the model is only multiplied by a constant.
The result is the median of the rounds after the first, and the time for each task beyond the training itself. All
simulators have the same number of workers, which keep one model each. MetisFL loads a client that is selected for the
first time once more, to count its examples.
"""
