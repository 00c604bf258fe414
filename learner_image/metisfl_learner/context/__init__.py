"""The parts of a `LearnerContext`: its device and parameters, and its records of the round, of persons and of rows."""
