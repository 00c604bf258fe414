# Allows plain HTTP to the controllers' REST port in a mesh with mode STRICT: docs/operations/cluster.md.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: metisfl-controllers, namespace: team-a}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: metisfl, app.kubernetes.io/component: controller}}
  mtls: {mode: STRICT}
  portLevelMtls: {8080: {mode: PERMISSIVE}}
