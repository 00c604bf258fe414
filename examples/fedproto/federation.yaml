# Four sites with different networks and classes share only prototypes. See learner.py and rule.py beside this file.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: fedproto
spec:
  learner:
    entrypoint: learner:FedProtoLearner
    # In a cluster: a ConfigMap with both files in it. `metisfl run` takes the folder of this file instead.
    sourceRef:
      name: fedproto
  training:
    epochs: 2
    batchSize: 32
    learningRate: "0.2"
  aggregation:
    rule: Custom
    custom:
      entrypoint: rule:FedProto
      parameters: {lambda: "0.1"}
  termination:
    maxRounds: 20
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 4
      storage: {}  # This keeps the network when a pod is replaced.
      resources:
        requests: {cpu: 50m, memory: 128Mi}
        limits: {memory: 512Mi}
  controller:
    sourceRef:
      name: fedproto
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
