"""Connects the pure state machine with learners, storage and aggregation, on one event loop.

`metisfl simulate` runs the same conductor, state machine and engine, but no server. Its driver makes the calls that the
gRPC server makes for a learner (`learner_calls.py`).

With protocol Asynchronous, earlier versions are served while tasks refer to them (`versions/served_versions.py`).
"""
