# The digits example, with rounds that last longer than Prometheus's scrape interval.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: slow-digits
spec:
  learner:
    entrypoint: metisfl_learner.examples.digits:DigitsLearner
    parameters:
      batchSeconds: "2" # a pause in each batch, which uses no processor
  training:
    steps: 20
    batchSize: 16
    learningRate: "0.2"
  termination:
    maxRounds: 45
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: silo-a
      replicas: 2
      resources: &resources
        requests: {cpu: 50m, memory: 256Mi}
        limits: {memory: 1Gi}
    - name: silo-b
      replicas: 2
      resources: *resources
  controller:
    resources: *resources
