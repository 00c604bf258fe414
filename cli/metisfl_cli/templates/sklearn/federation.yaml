# Three learners train one model. Use `metisfl run .` on this machine, and `metisfl submit .` for a cluster.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
spec:
  learner:
    entrypoint: learner:MyLearner
    # Libraries that are imported once for all learners on this machine, before your code runs.
    preload: [sklearn.datasets, sklearn.neural_network, metisfl_learner.adapters.sklearn]
    # The ConfigMap with the code, which you only create yourself if you use kubectl.
    sourceRef: {name: my-federation}
  training:
    seed: 0  # The same seed repeats a run on this machine.
    epochs: 5
    batchSize: 16
  termination:
    maxRounds: 20
    targetMetric: {name: accuracy, atLeast: "0.97"}
  # In a cluster, the controller stops an hour after the end. Commands that need it start it again.
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 3
