# Ten learners of handwritten digits; two of them send the opposite of what they have learnt.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: attackers
spec:
  learner:
    entrypoint: learner:AttackingLearner
    # In a cluster: a ConfigMap with learner.py in it. `metisfl run` takes the folder of this file instead.
    sourceRef:
      name: attacking-learner
    parameters:
      alpha: "100" # nearly even shares: honest learners resemble each other
  training:
    epochs: 4
    batchSize: 16
    learningRate: "0.2"
  aggregation:
    rule: MultiKrum # with FedAvg the model never gets anywhere
    multiKrum:
      byzantine: 2
  termination:
    maxRounds: 10
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: honest
      replicas: 8
      resources: &learner
        requests: {cpu: 50m, memory: 256Mi}
        limits: {memory: 1Gi}
    - name: attackers
      replicas: 2
      resources: *learner
      parameters:
        attack: sign-flip # or noise
        strength: "10"
  controller:
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
