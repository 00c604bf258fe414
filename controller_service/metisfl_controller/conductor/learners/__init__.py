"""What the conductor knows of each learner: its connection, its activity, and the checks of its Join."""
