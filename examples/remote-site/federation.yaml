# Two learners run in the cluster. The learner of the hospital joins from outside and keeps its data there.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: remote-site
spec:
  learner:
    entrypoint: metisfl_learner.examples.digits:DigitsLearner
  training:
    epochs: 4
    batchSize: 16
    learningRate: "0.2"
  privacy:
    secureAggregation: {type: None}  # masks need three external learners
  termination:
    maxRounds: 10
  ttlSecondsAfterFinished: 86400
  learnerGroups:
    - name: silo-a
      replicas: 2
      resources:
        requests: {cpu: 50m, memory: 256Mi}
        limits: {memory: 1Gi}
    - name: hospital
      external: true
      maxLearners: 1
  controller:
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
