# Trains again on the first day of each month, starting from the newest result: docs/operations/cluster.md.
#   kubectl apply -f examples/monthly/cronjob.yaml
#   kubectl create job now --from=cronjob/monthly      # to try it at once
apiVersion: v1
kind: ServiceAccount
metadata: {name: monthly}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: monthly}
# If the operator was installed with `namespaces`, the kind is Role.
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: metisfl-client}
subjects: [{kind: ServiceAccount, name: monthly}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: monthly}
data:
  federation.yaml: |
    apiVersion: metisfl.dev/v1alpha1
    kind: Federation
    metadata: {name: NAME}
    spec:
      learner: {entrypoint: "metisfl_learner.examples.digits:DigitsLearner"}
      learnerGroups: [{name: silo, replicas: 2}]
      # Last month's result is version 0, and stays the result unless a round lowers the held-out loss.
      evaluation: {best: {metric: loss, goal: Minimise}}
      termination: {maxRounds: 5}
      ttlSecondsAfterFinished: 3600
  retrain.py: |
    import json
    import subprocess
    import sys
    import tempfile
    import time
    from pathlib import Path

    import metisfl

    PREFIX = "monthly-"
    name = PREFIX + time.strftime("%Y-%m")


    def is_complete(federation):
        conditions = federation.get("status", {}).get("conditions", [])
        return any(each["type"] == "Complete" and each["status"] == "True" for each in conditions)


    listed = json.loads(subprocess.check_output(["metisfl", "status", "--json"]))
    complete = [each["metadata"]["name"] for each in listed if is_complete(each)]
    last = max((each for each in complete if each.startswith(PREFIX) and each < name), default=None)
    print(f"{name} starts from {last or 'a new model'}")

    file = Path(tempfile.mkdtemp(), "federation.yaml")
    file.write_text(Path(__file__).with_name("federation.yaml").read_text().replace("NAME", name))
    start = {"initialModel.from": "Federation", "initialModel.federation": last}
    metisfl.submit(file, overrides=start if last else {})
    # The Job fails if the federation fails.
    sys.exit(subprocess.call(["metisfl", "watch", name]))
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: monthly}
spec:
  schedule: "0 3 1 * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: 604800
      template:
        spec:
          serviceAccountName: monthly
          restartPolicy: Never
          securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
          containers:
            - name: retrain
              # Any image with MetisFL and its extra `cluster` works, such as the operator's.
              image: localhost/metisfl-operator:dev
              command: [python, /job/retrain.py]
              securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
              volumeMounts: [{name: job, mountPath: /job}]
          volumes: [{name: job, configMap: {name: monthly}}]
