# Learners fine-tune a pretrained network on folders of images: metisfl run .
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
  annotations: {metisfl.dev/derived-from-data: "true"}  # For differential privacy, use `metisfl new --epsilon`.
spec:
  learner:
    entrypoint: learner:MyLearner
    # Libraries that are imported once for all learners on this machine, before your code runs.
    preload: [torch, metisfl_learner.adapters.torch, transformers.modeling_utils]
    parameters: PARAMETERS
  # The learners get the pretrained weights from this file, through the controller.
  initialModel: {from: File, file: pretrained.safetensors}
  training:
    seed: 0  # The same seed repeats a run on this machine.
    # First the head learns from the frozen network's features, with the gradient of all sites' examples.
    gradientSteps: {localRounds: 0, count: 60, learningRate: "0.005"}
    # Later rounds fine-tune the network with these settings.
    epochs: 1
    batchSize: 16
    learningRate: "0.001"
  # Later rounds can overfit, so the result is the version with the lowest held-out loss. predict.py uses it, and so
  # does `metisfl model export trained`.
  evaluation:
    best: {metric: loss, goal: Minimise}
  termination:
    # The run ends when a round of fine-tuning has not lowered the held-out loss by more than minDelta.
    plateau: {metric: loss, goal: Minimise, rounds: 1, minDelta: "0.005"}
    maxRounds: 90
  # In a cluster, the controller stops an hour after the end. Commands that need it start it again.
  ttlSecondsAfterFinished: 3600
  learnerGroups: GROUPS
