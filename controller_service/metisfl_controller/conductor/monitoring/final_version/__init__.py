"""Works out which learners have contributed to a run's final version, and warns of problems with that version."""
