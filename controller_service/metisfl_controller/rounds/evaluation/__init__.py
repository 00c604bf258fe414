"""Which learners and evaluators evaluate a version, and when its metrics are checked against the criteria."""
