"""Rounds that add integers exactly (`metisfl.wire.sums`), with or without masks.

They take place before learners have a model, so they have their own call, Sums, and the state machine is not involved.
`streams` has the connected learners, `attempt` the steps of one attempt, and `exchange` its keys. `rounds` decides who
takes part. `host` connects them to a federation, as the base of its statistics or analyses.
"""
