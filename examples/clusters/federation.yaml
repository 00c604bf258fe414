# Four sites label digits in two different ways. The rule in rule.py finds the groups, and trains a model for each.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: clusters
spec:
  learner:
    entrypoint: learner:DigitsLearner
    # In a cluster: a ConfigMap with both files in it. `metisfl run` takes the folder of this file instead.
    sourceRef:
      name: clusters
  training:
    epochs: 2
    batchSize: 32
    learningRate: "0.5"
  aggregation:
    rule: Custom
    custom:
      entrypoint: rule:Clusters
      parameters: {clusters: "2"}
      minUpdates: 2
  termination:
    maxRounds: 10
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 4
      resources:
        requests: {cpu: 50m, memory: 128Mi}
        limits: {memory: 512Mi}
  controller:
    sourceRef:
      name: clusters
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
