# Generated from charts/metisfl by hack/manifests; edit the chart.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: metisfl
  namespace: metisfl-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/version: 0.12.0
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: metisfl-operator
      app.kubernetes.io/instance: metisfl
  podMetricsEndpoints:
  - port: metrics
    interval: 30s
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: metisfl-controllers
  namespace: metisfl-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/version: 0.12.0
spec:
  namespaceSelector:
    any: true
  selector:
    matchLabels:
      app.kubernetes.io/name: metisfl
      app.kubernetes.io/component: controller
  podMetricsEndpoints:
  - port: http
    path: /metrics
    interval: 30s
