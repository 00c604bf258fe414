"""Models that the controller cannot read: the learners' key, and the schemes that use it, CKKS and the swarm's."""
