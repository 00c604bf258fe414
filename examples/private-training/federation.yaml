# Four learners train on handwritten digits, with differential privacy for each image.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: private-training
spec:
  learner:
    entrypoint: learner:LinearLearner
    sourceRef: {name: linear-learner}
  privacy:
    differentialPrivacy: {epsilon: "3"}
  training:
    batchSize: 64 # large batches have less noise for each example
    learningRate: "1"
  termination:
    maxRounds: 20
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: silo
      replicas: 4
      storage: {size: 100Mi} # keeps what each learner has spent
