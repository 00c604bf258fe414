# Learners train one model with differential privacy: metisfl run .
# Each run on the same data spends the budget again. This file and the code are public: put nothing from the data here.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
spec:
  learner:
    entrypoint: learner:MyLearner
    # Libraries that are imported once for all learners on this machine, before your code runs.
    preload: [torch, opacus, metisfl_learner.adapters.torch]
    parameters: PARAMETERS
  table: TABLE
  initialModel: MODEL
  privacy:
    differentialPrivacy:
      epsilon: EPSILON
      delta: DELTA
      unit: UNIT
      clipNorm: CLIP_NORM
      metrics: Private  # Only the last version is evaluated.
  # In each round, a site sends the clipped gradients of all its examples, with noise. The controller takes the step.
  training: {steps: 1, batchSize: 1000000, learningRate: "1"}
  aggregation:
    # The controller lowers this rate by itself if there are few examples for the budget.
    serverOptimizer: {type: Adam, learningRate: SERVER_RATE, schedule: Falling, beta1: "0.8", beta2: BETA2, tau: "0.000001"}
  termination:
    maxRounds: ROUNDS  # The budget lasts for exactly so many, and the last version is the result.
  # In a cluster, the controller stops an hour after the end. Commands that need it start it again.
  ttlSecondsAfterFinished: 3600
  learnerGroups: GROUPS
