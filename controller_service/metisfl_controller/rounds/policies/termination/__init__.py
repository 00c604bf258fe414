"""Criteria for the end of a federation that watch its course. Pure. `bookkeeping.termination` combines them."""
