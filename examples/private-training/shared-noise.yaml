# Ten learners share the noise of differential privacy under masks. Three of them may drop out of a round.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: shared-noise
spec:
  learner:
    entrypoint: learner:LinearLearner
    sourceRef: {name: linear-learner}
  privacy:
    secureAggregation: {minContributors: 7}
    differentialPrivacy: {epsilon: "1", sharedNoise: {colluders: 1}}
  training:
    steps: 1
    batchSize: 360 # of all learners together
    learningRate: "2"
  protocol:
    synchronous: {quorumPercent: 70}
  termination:
    maxRounds: 60
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: silo
      replicas: 10
      storage: {size: 100Mi} # keeps what each learner has spent
