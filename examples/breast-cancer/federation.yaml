# Three hospitals of different size train a logistic regression that tells benign from malignant tumours.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: breast-cancer
spec:
  learner:
    entrypoint: metisfl_learner.examples.breast_cancer:BreastCancerLearner
    parameters:
      shares: "6,3,1" # relative sizes of hospital-a, hospital-b and hospital-c
      seed: "0"
  training:
    epochs: 2
    batchSize: 16
    learningRate: "0.1"
  protocol:
    type: Synchronous
    synchronous:
      quorumPercent: 60
      roundDeadlineSeconds: 60
  termination:
    maxRounds: 20
    targetMetric:
      name: accuracy
      atLeast: "0.98"
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: hospital-a
      resources: &hospital
        requests: {cpu: 50m, memory: 128Mi}
        limits: {memory: 512Mi}
    - name: hospital-b
      resources: *hospital
    - name: hospital-c
      resources: *hospital
  controller:
    resources:
      requests: {cpu: 50m, memory: 256Mi}
      limits: {memory: 1Gi}
