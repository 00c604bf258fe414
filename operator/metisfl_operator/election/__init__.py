"""Elects the replica that reconciles. The other replicas only watch, so that they can take over at once."""
