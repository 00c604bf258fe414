"""Criteria for the end of a federation, with one module for each. Pure. `bookkeeping.termination` combines them."""
