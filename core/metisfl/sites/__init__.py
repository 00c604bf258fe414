"""What a learner outside of the cluster needs to join: its bundle, and the environment made from it."""
