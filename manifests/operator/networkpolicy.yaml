# Generated from charts/metisfl by hack/manifests; edit the chart.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: metisfl-ingress
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: metisfl-operator
      app.kubernetes.io/instance: metisfl
  policyTypes:
  - Ingress
  ingress:
  - ports:
    - port: 8081
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
      podSelector:
        matchLabels:
          app.kubernetes.io/name: prometheus
    ports:
    - port: 8082
      protocol: TCP
