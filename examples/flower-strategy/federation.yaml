# Five Flower clients train under one of Flower's own strategies, which rule.py runs.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: flower-strategy
spec:
  learner:
    entrypoint: learner:LineLearner
    # In a cluster: a ConfigMap with both files in it. `metisfl run` takes the folder of this file instead.
    sourceRef:
      name: flower-strategy
  aggregation:
    rule: Custom
    custom:
      entrypoint: rule:FlowerStrategy
  termination:
    maxRounds: 10
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 5
      resources:
        requests: {cpu: 50m, memory: 128Mi}
        limits: {memory: 512Mi}
  controller:
    sourceRef:
      name: flower-strategy
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
