# Three learners share the digits. Each *_learner.py beside this file is one framework's.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: frameworks
spec:
  learner:
    entrypoint: sklearn_learner:DigitsLearner
  training:
    epochs: 2
    batchSize: 16
    learningRate: "0.05"
  termination:
    maxRounds: 10
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 3
