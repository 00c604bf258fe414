# Add this job to the configuration of a Prometheus that runs in the cluster. Its ServiceAccount must be allowed to get,
# list and watch pods. Debian's package of Prometheus cannot discover pods, so use an official build.
scrape_configs:
  - job_name: metisfl
    scrape_interval: 30s
    # For the metrics of single sites, mount the token of the chart's metrics.tokenSecret, and name its file:
    # authorization: {credentials_file: /etc/metisfl-metrics/token}
    kubernetes_sd_configs:
      - role: pod
        selectors:
          - role: pod
            label: app.kubernetes.io/name in (metisfl, metisfl-operator)
    relabel_configs:
      - source_labels:
          - __meta_kubernetes_pod_label_app_kubernetes_io_component
          - __meta_kubernetes_pod_container_port_name
        regex: operator;metrics|controller;http
        action: keep
      # The dashboards and the alerts need these two labels.
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: pod
