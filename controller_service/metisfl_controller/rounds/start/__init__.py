"""The phases before the first round: waiting for learners, and getting version 0."""
