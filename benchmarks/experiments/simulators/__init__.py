"""Compares `metisfl simulate` with the simulators of Flower and pfl-research (docs/measurements/speed.md).

The clients train a perceptron with 199,210 parameters. With `--parameters`, the model is only multiplied by a constant.
The result is the median round, and the time for each task beyond the training itself. MetisFL spends most of that time
creating a learner for each task, whereas pfl-research keeps one model. A client that is selected for the first time is
created once more, to count its examples.
"""
