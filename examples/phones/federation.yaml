# A tenth of the connected clients in each round, and 300 more, so that no round waits for the slowest.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: phones
spec:
  learner:
    entrypoint: learner:Phone
    sourceRef:
      name: phone-learner
  training:
    batchSize: 10
    learningRate: "0.02"
  protocol:
    synchronous: {overSelect: 300, quorumPercent: 80, roundDeadlineSeconds: 300}
  selection:
    type: Random
    random: {fraction: "0.1"}
  evaluation:
    everyRounds: 10
  termination:
    maxRounds: 100
  learnerGroups:
    - name: phones
      replicas: 4 # population.yaml replaces this number
