# Generated from charts/metisfl by hack/manifests; edit the chart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: metisfl-federation-dashboard
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: '1'
data:
  metisfl-federation.json: "{\n \"uid\": \"metisfl-federation\",\n \"title\": \"MetisFL / Federation\",\n \"tags\": [\n  \"\
    metisfl\"\n ],\n \"schemaVersion\": 39,\n \"editable\": true,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\": \"now-3h\"\
    ,\n  \"to\": \"now\"\n },\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\": \"Data\
    \ source\",\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\"\n   },\n   {\n    \"name\": \"namespace\",\n\
    \    \"label\": \"Namespace\",\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n    \
    \ \"uid\": \"${datasource}\"\n    },\n    \"query\": {\n     \"query\": \"label_values(metisfl_round, namespace)\",\n\
    \     \"refId\": \"namespace\"\n    },\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n   {\n    \"name\": \"federation\"\
    ,\n    \"label\": \"Federation\",\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n \
    \    \"uid\": \"${datasource}\"\n    },\n    \"query\": {\n     \"query\": \"label_values(metisfl_round{namespace=\\\"\
    $namespace\\\"}, federation)\",\n     \"refId\": \"federation\"\n    },\n    \"refresh\": 2,\n    \"sort\": 1\n   }\n\
    \  ]\n },\n \"panels\": [\n  {\n   \"id\": 1,\n   \"type\": \"stat\",\n   \"title\": \"Round\",\n   \"datasource\": {\n\
    \    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 0,\n\
    \    \"w\": 6,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"short\"\n    },\n  \
    \  \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_round{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"\"\n    }\n   ]\n  },\n  {\n   \"id\": 2,\n   \"type\"\
    : \"stat\",\n   \"title\": \"Model version\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 6,\n    \"y\": 0,\n    \"w\": 6,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"max(metisfl_model_version{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"\
    legendFormat\": \"\"\n    }\n   ]\n  },\n  {\n   \"id\": 3,\n   \"type\": \"stat\",\n   \"title\": \"Learners ready\"\
    ,\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n   \
    \ \"x\": 12,\n    \"y\": 0,\n    \"w\": 6,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\"\
    : \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_learners{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", state=\\\"ready\\\"})\",\n     \"legendFormat\": \"ready\"\n    },\n\
    \    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max(metisfl_learners{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\", state=\\\
    \"desired\\\"})\",\n     \"legendFormat\": \"desired\"\n    }\n   ]\n  },\n  {\n   \"id\": 4,\n   \"type\": \"stat\",\n\
    \   \"title\": \"Metrics\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n\
    \   \"gridPos\": {\n    \"x\": 18,\n    \"y\": 0,\n    \"w\": 6,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n    \"defaults\"\
    : {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n\
    \     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    max by (metric, source) (metisfl_model_metric{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"})\",\n    \
    \ \"legendFormat\": \"{{metric}} ({{source}})\"\n    }\n   ]\n  },\n  {\n   \"id\": 5,\n   \"type\": \"timeseries\",\n\
    \   \"title\": \"Metrics of the global model\",\n   \"description\": \"Means over held-out examples, of the newest version\
    \ that learners and evaluators have evaluated.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"\
    ${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 4,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\"\
    : {\n    \"defaults\": {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n \
    \    \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n  \
    \   },\n     \"expr\": \"max by (metric, source) (metisfl_model_metric{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"})\",\n     \"legendFormat\": \"{{metric}} ({{source}})\"\n    }\n   ]\n  },\n  {\n   \"id\": 6,\n   \"type\": \"timeseries\"\
    ,\n   \"title\": \"Learners\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n\
    \   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 4,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"max by (state) (metisfl_learners{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"})\",\n\
    \     \"legendFormat\": \"{{state}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 7,\n   \"type\": \"timeseries\",\n   \"title\"\
    : \"Duration of a round\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n\
    \   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 12,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"\
    defaults\": {\n     \"unit\": \"s\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"\
    A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\"\
    : \"histogram_quantile(0.5, sum by (le) (rate(metisfl_round_seconds_bucket{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\"}[$__rate_interval])))\",\n     \"legendFormat\": \"50%\"\n    },\n    {\n     \"refId\": \"B\",\n  \
    \   \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"histogram_quantile(0.95,\
    \ sum by (le) (rate(metisfl_round_seconds_bucket{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval])))\"\
    ,\n     \"legendFormat\": \"95%\"\n    }\n   ]\n  },\n  {\n   \"id\": 8,\n   \"type\": \"timeseries\",\n   \"title\":\
    \ \"Time in the controller\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n \
    \  },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 12,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"s\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\"\
    : \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"\
    expr\": \"sum(rate(metisfl_aggregation_seconds_sum{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval]))\
    \ / sum(rate(metisfl_aggregation_seconds_count{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval]))\"\
    ,\n     \"legendFormat\": \"aggregate\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum(rate(metisfl_commit_seconds_sum{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval])) / sum(rate(metisfl_commit_seconds_count{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval]))\",\n     \"legendFormat\": \"commit\"\n    }\n \
    \  ]\n  },\n  {\n   \"id\": 9,\n   \"type\": \"timeseries\",\n   \"title\": \"Network\",\n   \"datasource\": {\n    \"\
    type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 20,\n   \
    \ \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"Bps\"\n    },\n    \"\
    overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\"\
    ,\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum by (direction) (rate(metisfl_transfer_bytes_total{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval]))\",\n     \"legendFormat\": \"{{direction}}\"\n \
    \   }\n   ]\n  },\n  {\n   \"id\": 10,\n   \"type\": \"timeseries\",\n   \"title\": \"Uploads\",\n   \"datasource\": {\n\
    \    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 20,\n\
    \    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"short\"\n    },\n \
    \   \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum by (outcome) (increase(metisfl_uploads_total{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval]))\",\n     \"legendFormat\": \"{{outcome}}\"\n   \
    \ }\n   ]\n  }\n ]\n}\n"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: metisfl-federations-dashboard
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: '1'
data:
  metisfl-federations.json: "{\n \"uid\": \"metisfl-federations\",\n \"title\": \"MetisFL / All federations\",\n \"tags\"\
    : [\n  \"metisfl\"\n ],\n \"schemaVersion\": 39,\n \"editable\": true,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\"\
    : \"now-3h\",\n  \"to\": \"now\"\n },\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"\
    label\": \"Data source\",\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\"\n   }\n  ]\n },\n \"panels\":\
    \ [\n  {\n   \"id\": 1,\n   \"type\": \"timeseries\",\n   \"title\": \"Round\",\n   \"datasource\": {\n    \"type\": \"\
    prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 0,\n    \"w\": 12,\n\
    \    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"short\"\n    },\n    \"overrides\"\
    : []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\"\
    ,\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_round)\",\n   \
    \  \"legendFormat\": \"{{namespace}}/{{federation}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 2,\n   \"type\": \"timeseries\"\
    ,\n   \"title\": \"Rounds in the last hour\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 0,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"sum by (namespace, federation) (increase(metisfl_rounds_committed_total[1h]))\",\n     \"legendFormat\"\
    : \"{{namespace}}/{{federation}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 3,\n   \"type\": \"timeseries\",\n   \"title\"\
    : \"Learners ready\",\n   \"description\": \"Of the learners that the spec asks for.\",\n   \"datasource\": {\n    \"\
    type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 8,\n    \"\
    w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"percentunit\"\n    },\n  \
    \  \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum by (namespace, federation) (metisfl_learners{state=\\\
    \"ready\\\"}) / sum by (namespace, federation) (metisfl_learners{state=\\\"desired\\\"})\",\n     \"legendFormat\": \"\
    {{namespace}}/{{federation}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 4,\n   \"type\": \"timeseries\",\n   \"title\": \"\
    Rejected updates\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"\
    gridPos\": {\n    \"x\": 12,\n    \"y\": 8,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\"\
    : {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n\
    \     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    sum by (namespace, federation) (increase(metisfl_uploads_total{outcome=\\\"rejected\\\"}[$__rate_interval]))\",\n    \
    \ \"legendFormat\": \"{{namespace}}/{{federation}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 5,\n   \"type\": \"timeseries\"\
    ,\n   \"title\": \"Network\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n \
    \  },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 16,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"Bps\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"sum by (namespace, federation) (rate(metisfl_transfer_bytes_total[$__rate_interval]))\",\n     \"legendFormat\"\
    : \"{{namespace}}/{{federation}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 6,\n   \"type\": \"timeseries\",\n   \"title\"\
    : \"Model versions not yet in spec.output\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 16,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"sum by (namespace, federation) (metisfl_output_pending)\",\n     \"legendFormat\": \"{{namespace}}/{{federation}}\"\
    \n    }\n   ]\n  }\n ]\n}\n"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: metisfl-operator-dashboard
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: '1'
data:
  metisfl-operator.json: "{\n \"uid\": \"metisfl-operator\",\n \"title\": \"MetisFL / Operator\",\n \"tags\": [\n  \"metisfl\"\
    \n ],\n \"schemaVersion\": 39,\n \"editable\": true,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\": \"now-3h\",\n\
    \  \"to\": \"now\"\n },\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\": \"Data\
    \ source\",\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\"\n   }\n  ]\n },\n \"panels\": [\n  {\n   \"\
    id\": 1,\n   \"type\": \"timeseries\",\n   \"title\": \"Federations\",\n   \"datasource\": {\n    \"type\": \"prometheus\"\
    ,\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 0,\n    \"w\": 12,\n    \"h\":\
    \ 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n\
    \   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"sum by (state) (metisfl_operator_federations)\",\n     \"legendFormat\"\
    : \"{{state}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 2,\n   \"type\": \"timeseries\",\n   \"title\": \"Reconciliations\"\
    ,\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n   \
    \ \"x\": 12,\n    \"y\": 0,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"\
    unit\": \"ops\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum by (result) (rate(metisfl_operator_reconciles_total[$__rate_interval]))\"\
    ,\n     \"legendFormat\": \"{{result}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 3,\n   \"type\": \"timeseries\",\n   \"title\"\
    : \"Duration of a reconciliation\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 8,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"s\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\"\
    : \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"\
    expr\": \"histogram_quantile(0.5, sum by (le) (rate(metisfl_operator_reconcile_seconds_bucket[$__rate_interval])))\",\n\
    \     \"legendFormat\": \"50%\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\"\
    ,\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"histogram_quantile(0.95, sum by (le) (rate(metisfl_operator_reconcile_seconds_bucket[$__rate_interval])))\"\
    ,\n     \"legendFormat\": \"95%\"\n    }\n   ]\n  },\n  {\n   \"id\": 4,\n   \"type\": \"timeseries\",\n   \"title\":\
    \ \"Watch behind the API server\",\n   \"description\": \"At 180 seconds the liveness probe fails, and the operator is\
    \ restarted.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\"\
    : {\n    \"x\": 12,\n    \"y\": 8,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n\
    \     \"unit\": \"s\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"\
    datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_operator_watch_lag_seconds)\"\
    ,\n     \"legendFormat\": \"behind\"\n    }\n   ]\n  }\n ]\n}\n"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: metisfl-site-dashboard
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.4.0
    grafana_dashboard: '1'
data:
  metisfl-site.json: "{\n \"uid\": \"metisfl-site\",\n \"title\": \"MetisFL / Site\",\n \"tags\": [\n  \"metisfl\"\n ],\n\
    \ \"schemaVersion\": 39,\n \"editable\": true,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\": \"now-3h\",\n  \"to\"\
    : \"now\"\n },\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\": \"Data source\"\
    ,\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\"\n   },\n   {\n    \"name\": \"namespace\",\n    \"label\"\
    : \"Namespace\",\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\
    \n    },\n    \"query\": {\n     \"query\": \"label_values(metisfl_learner_metric, namespace)\",\n     \"refId\": \"namespace\"\
    \n    },\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n   {\n    \"name\": \"federation\",\n    \"label\": \"Federation\"\
    ,\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n\
    \    },\n    \"query\": {\n     \"query\": \"label_values(metisfl_learner_metric{namespace=\\\"$namespace\\\"}, federation)\"\
    ,\n     \"refId\": \"federation\"\n    },\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n   {\n    \"name\": \"learner\"\
    ,\n    \"label\": \"Learner\",\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n    \
    \ \"uid\": \"${datasource}\"\n    },\n    \"query\": {\n     \"query\": \"label_values(metisfl_learner_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}, learner)\",\n     \"refId\": \"learner\"\n    },\n    \"refresh\":\
    \ 2,\n    \"sort\": 1\n   }\n  ]\n },\n \"panels\": [\n  {\n   \"id\": 1,\n   \"type\": \"stat\",\n   \"title\": \"Metrics\
    \ on this learner's data\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n\
    \   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 0,\n    \"w\": 12,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n    \"defaults\"\
    : {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n\
    \     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    max by (metric) (metisfl_learner_metric{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\", learner=\\\"$learner\\\
    \"})\",\n     \"legendFormat\": \"{{metric}}\"\n    }\n   ]\n  },\n  {\n   \"id\": 2,\n   \"type\": \"stat\",\n   \"title\"\
    : \"Model version\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"\
    gridPos\": {\n    \"x\": 12,\n    \"y\": 0,\n    \"w\": 12,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n    \"defaults\"\
    : {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n\
    \     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    max(metisfl_model_version{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"\
    \"\n    }\n   ]\n  },\n  {\n   \"id\": 3,\n   \"type\": \"timeseries\",\n   \"title\": \"Metrics over time\",\n   \"description\"\
    : \"Of the global model on this learner's held-out examples.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n\
    \    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 4,\n    \"w\": 12,\n    \"h\": 8\n\
    \   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n \
    \  \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"max by (metric) (metisfl_learner_metric{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\", learner=\\\"$learner\\\"})\",\n     \"legendFormat\": \"{{metric}}\"\n    }\n   ]\n  },\n  {\n   \"\
    id\": 4,\n   \"type\": \"timeseries\",\n   \"title\": \"Lowest and highest of all learners\",\n   \"description\": \"\
    Without learners that keep their metrics to themselves.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"\
    uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 4,\n    \"w\": 12,\n    \"h\": 8\n   },\n\
    \   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"short\"\n    },\n    \"overrides\": []\n   },\n   \"targets\"\
    : [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"min by (metric) (metisfl_learner_metric{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"})\",\n     \"legendFormat\": \"{{metric}}, lowest\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n\
    \      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (metric) (metisfl_learner_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"{{metric}}, highest\"\n    }\n   ]\n \
    \ }\n ]\n}\n"
