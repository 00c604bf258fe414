# Six learners of handwritten digits, with a rule and a selection from rules.py beside this file.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: own-rule
spec:
  learner:
    entrypoint: metisfl_learner.examples.digits:DigitsLearner
  training:
    epochs: 4
    batchSize: 16
    learningRate: "0.1"
  aggregation:
    rule: Custom
    custom:
      entrypoint: rules:FedExP
      parameters: {epsilon: "0.001"}
  selection:
    type: Custom
    custom:
      entrypoint: rules:BySize
      learners: 4
  termination:
    maxRounds: 15
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: silo
      replicas: 6
      resources:
        requests: {cpu: 50m, memory: 256Mi}
        limits: {memory: 1Gi}
  controller:
    # In a cluster: a ConfigMap with rules.py in it. `metisfl run` takes the folder of this file instead.
    sourceRef:
      name: own-rules
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
