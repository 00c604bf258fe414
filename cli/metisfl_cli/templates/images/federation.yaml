# Learners train one model on folders of images: metisfl run .
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
spec:
  learner:
    entrypoint: learner:MyLearner
    # Libraries that are imported once for all learners on this machine, before your code runs.
    preload: [torch, metisfl_learner.adapters.torch]
    parameters: PARAMETERS
  training:
    seed: 0  # The same seed repeats a run on this machine.
    epochs: 2
    batchSize: 16
    learningRate: "0.001"
    # The settings above are for the first rounds. Each later round is one step with the gradient of all images, so
    # that the model hardly depends on how the sites differ. Remove this field to train locally in all rounds.
    gradientSteps: {localRounds: 10, learningRate: "0.003"}
  # Later rounds can overfit, so the result is the version with the lowest held-out loss. predict.py uses it, and so
  # does `metisfl model export trained`.
  evaluation:
    best: {metric: loss, goal: Minimise}
  termination:
    # The run ends when ten rounds in a row have not lowered the held-out loss by more than minDelta.
    plateau: {metric: loss, goal: Minimise, rounds: 10, minDelta: "0.0001"}
    maxRounds: 100
  # In a cluster, the controller stops an hour after the end. Commands that need it start it again.
  ttlSecondsAfterFinished: 3600
  learnerGroups: GROUPS
