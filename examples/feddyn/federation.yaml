# Four learners train with FedDyn. It is in learner.py and rule.py beside this file.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: feddyn
spec:
  learner:
    entrypoint: learner:FedDynLearner
    parameters: {alpha: "1"}
    # In a cluster: a ConfigMap with both files in it. `metisfl run` takes the folder of this file instead.
    sourceRef:
      name: feddyn
  training:
    epochs: 20
    batchSize: 64
    learningRate: "0.1"
  aggregation:
    rule: Custom
    custom:
      entrypoint: rule:FedDyn
      parameters: {learners: "4"}
  termination:
    maxRounds: 20
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 4
      storage: {}  # This keeps context.state when a pod is replaced.
      resources:
        requests: {cpu: 50m, memory: 128Mi}
        limits: {memory: 512Mi}
  controller:
    sourceRef:
      name: feddyn
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
