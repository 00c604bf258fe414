# Two learners train one model on this machine: metisfl run examples/script/federation.yaml
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata:
  name: script
spec:
  learner:
    # With two processes for each learner: [torchrun, --standalone, --nproc-per-node, "2", train.py]
    command: [python, train.py]
    # For a cluster: kubectl create configmap script --from-file=train.py
    sourceRef: {name: script}
  termination:
    maxRounds: 20
    targetMetric: {name: accuracy, atLeast: "0.97"}
  ttlSecondsAfterFinished: 3600
  learnerGroups:
    - name: site
      replicas: 2
