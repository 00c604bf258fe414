# Two regions train a small neural network on handwritten digits. Region north runs here, behind an aggregator. Region south
# joins from outside, with an aggregator of its own.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: regions
spec:
  learner:
    entrypoint: metisfl_learner.examples.digits:DigitsLearner
    parameters:
      alpha: "0.5"
      seed: "0"
  training:
    epochs: 4
    batchSize: 16
    learningRate: "0.2"
  protocol:
    synchronous:
      quorumPercent: 60
      roundDeadlineSeconds: 60
  privacy:
    secureAggregation: {type: None}  # masks need three external learners
  termination:
    maxRounds: 40
    targetMetric:
      name: accuracy
      atLeast: "0.95"
  ttlSecondsAfterFinished: 86400
  learnerGroups:
    - name: north
      aggregator: {learners: 3}
      resources:
        requests: {cpu: 50m, memory: 256Mi}
        limits: {memory: 1Gi}
    - name: south
      external: true
      maxLearners: 1
  selection:
    minLearners: 2 # also wait for the region that joins from outside
  controller:
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
