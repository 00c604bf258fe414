# Three learners divide the rows of one table among them, and train one model: metisfl run .
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
spec:
  learner:
    entrypoint: learner:MyLearner
    parameters: PARAMETERS
  table: TABLE
  training:
    epochs: 2
    batchSize: 16
    learningRate: "0.003"
  termination:
    maxRounds: 20
  learnerGroups:
    - name: site
      replicas: 3
