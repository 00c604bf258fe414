"""What the state machine records across rounds: ready learners, their tasks, past selections, progress to the end."""
