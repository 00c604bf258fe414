# Two learners train one model. Use `metisfl run .` on this machine, and `metisfl submit .` for a cluster.
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: my-federation
spec:
  learner:
    # With two processes for each learner: [torchrun, --standalone, --nproc-per-node, "2", train.py]
    command: [python, train.py]
    # The ConfigMap with the code, which you only create yourself if you use kubectl.
    sourceRef: {name: my-federation}
  termination:
    maxRounds: 20
    targetMetric: {name: accuracy, atLeast: "0.97"}
  # In a cluster, the controller stops an hour after the end. Commands that need it start it again.
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 2
