"""The learner's process: its settings, its start and its end."""
