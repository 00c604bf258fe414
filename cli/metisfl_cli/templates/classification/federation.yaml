# Three learners divide the rows of one table among them, and train one model: metisfl run .
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
spec:
  learner:
    entrypoint: learner:MyLearner
    parameters: PARAMETERS
  table: TABLE
  training:
    epochs: 2
    batchSize: 16
    learningRate: "0.003"
  # Later rounds can overfit, so the run also saves the version with the lowest held-out loss as best.safetensors.
  evaluation:
    best: {metric: loss, goal: Minimise}
  termination:
    maxRounds: 20
  # In a cluster, the controller stops an hour after the end. Commands that need it start it again.
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 3
