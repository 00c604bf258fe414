# Three learners train one model. Use `metisfl run .` on this machine, and `metisfl submit .` for a cluster.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
spec:
  learner:
    entrypoint: learner:MyLearner
    # Libraries that are imported once for all learners on this machine, before your code runs.
    preload: [torch, metisfl_learner.adapters.torch, transformers.modeling_utils]
    # The ConfigMap with the code, which you only create yourself if you use kubectl.
    sourceRef: {name: my-federation}
  training:
    seed: 0  # The same seed repeats a run on this machine.
    epochs: 1
    batchSize: 16
    learningRate: "0.001"
  termination:
    maxRounds: 20
    targetMetric: {name: accuracy, atLeast: "0.99"}
  # In a cluster, the controller stops an hour after the end. Commands that need it start it again.
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 3
