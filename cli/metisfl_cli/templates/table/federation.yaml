# Learners train one model on the rows of a table: metisfl run .
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
  annotations: {metisfl.dev/derived-from-data: "true"}  # For differential privacy, use `metisfl new --epsilon`.
spec:
  learner:
    entrypoint: learner:MyLearner
    # Libraries that are imported once for all learners on this machine, before your code runs.
    preload: [torch, metisfl_learner.adapters.torch]
    parameters: PARAMETERS
  table: TABLE
  training:
    seed: 0  # The same seed repeats a run on this machine.
    epochs: EPOCHS
    batchSize: BATCH_SIZE
    learningRate: "0.005"
    gradientSteps: STEPS
  # Later rounds can overfit, so the result is the version with the lowest held-out loss. predict.py uses it, and so
  # does `metisfl model export trained`.
  evaluation:
    best: {metric: loss, goal: Minimise}
  termination:
    # From the 20th step on, the run ends when ten rounds have not lowered the held-out loss by more than minDelta.
    plateau: {metric: loss, goal: Minimise, rounds: 10, minDelta: "0.0001"}
    maxRounds: 60
  # In a cluster, the controller stops an hour after the end. Commands that need it start it again.
  ttlSecondsAfterFinished: 3600
  learnerGroups: GROUPS
