"""Connects the pure state machine with learners, storage and aggregation, on one event loop.

The conductor groups its parts into `learners` (connections and the checks of a Join), `versions` (from an upload to a
served version), `summation`, `privacy`, `tables`, `requests` (rounds for an aggregator) and `monitoring`.
`assemble_conductor` in `assembly.py` builds and connects these parts, and passes them to the class `Conductor`. The
parts report events through one `EventQueue`. The servers and the simulator pass the calls of learners to
`LearnerCalls`, and read the run through `ConductorView`, which cannot change it. Of the servers, only the routes for
the commands of users and aggregators import `Conductor`.

`metisfl simulate` runs the same conductor, state machine and engine, but no server. Its driver makes the calls that the
gRPC server makes for a learner (`learner_calls.py`).

With protocol Asynchronous, earlier versions are served while tasks refer to them (`versions/served_versions.py`).
"""
