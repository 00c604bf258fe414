#!/bin/sh
# Creates a volume for each hospital in the current namespace, and copies the hospital's table to it.
# IMAGE: any image with tar and sleep that the cluster can pull.
set -eu
cd "$(dirname "$0")/data"
for table in *.csv; do
  site=${table%.csv}
  kubectl apply -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: $site}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: fill-$site}
spec:
  terminationGracePeriodSeconds: 0
  securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: fill
      image: ${IMAGE:-localhost/metisfl-learner:dev}
      command: [sleep, "600"]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: $site}}]
END
  kubectl wait --for=condition=Ready --timeout=300s "pod/fill-$site"
  kubectl cp "$table" "fill-$site:/data/$table"
  kubectl delete "pod/fill-$site"
done
