# Four learners at two sites train a small neural network on handwritten digits, each with its own skewed share.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: digits
spec:
  learner:
    entrypoint: metisfl_learner.examples.digits:DigitsLearner
    parameters:
      alpha: "0.5" # smaller: more skewed shares
      hidden: "64"
      seed: "0"
  training:
    epochs: 4
    batchSize: 16
    learningRate: "0.2"
  protocol:
    type: Synchronous
    synchronous:
      quorumPercent: 75
      roundDeadlineSeconds: 60
  termination:
    maxRounds: 40
    targetMetric:
      name: accuracy
      atLeast: "0.97"
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: silo-a
      replicas: 2
      resources: &learner
        requests: {cpu: 50m, memory: 256Mi}
        limits: {memory: 1Gi}
    - name: silo-b
      replicas: 2
      resources: *learner
  controller:
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
