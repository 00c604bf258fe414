"""The state that a learner keeps between tasks or returns to: checkpoints, arrays, snapshots and random seeds."""
