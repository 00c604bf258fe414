apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: large-states
spec:
  learner: {entrypoint: "with_torch:Site"}
  training: {seed: 0, epochs: 1, batchSize: 8, learningRate: "0.00001"}
  termination: {maxRounds: 3}
  learnerGroups:
    - {name: site, replicas: 2}
