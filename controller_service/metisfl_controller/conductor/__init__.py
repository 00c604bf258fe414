"""Connects the pure state machine with learners, storage and aggregation, on one event loop.

`assemble_conductor` in `assembly.py` builds the parts, and gives each the parts of the committed state that it uses.
The class `Conductor` has them in four groups: `Learners`, `Models`, `Monitoring` and `Outputs`. The parts in `privacy`,
`tables` and `requests` (rounds for an aggregator) only work if the spec asks for them.

The parts report events through one `EventQueue`. The servers and the simulator pass the calls of learners to
`LearnerCalls`, and read the run through `ConductorView`, which cannot change it. Of the servers, only the routes for
the commands of users and aggregators import `Conductor`.

`metisfl simulate` runs the same conductor, state machine and engine, but no server. Its driver makes the calls that the
gRPC server makes for a learner (`learner_calls.py`).

With protocol Asynchronous, earlier versions are served while tasks refer to them (`versions/served_versions.py`).
"""
