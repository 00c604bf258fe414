"""Running the user's code for one task. Nothing here or in the layers below uses a connection.

`steps.py` has the steps of a task: begin, evaluate, charge, train. The session's handlers (`session/handlers.py`), the
simulator's workers and `metisfl check` all call them, and `failures.py` decides whether a learner continues after an
error. A trained model passes through `updates/steps.py` once. With overlap, `session/overlap.py` runs the same steps
before their task arrives (`early.py`).
"""
