"""A learner's session with the controller: joining, receiving tasks and delivering their results."""
