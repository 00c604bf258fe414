# Generated from charts/metisfl by hack/manifests; edit the chart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: metisfl-federation-dashboard
  namespace: metisfl-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/version: 0.7.0
    grafana_dashboard: '1'
data:
  metisfl-federation.json: "{\n \"uid\": \"metisfl-federation\",\n \"title\": \"MetisFL / Federation\",\n \"tags\": [\n  \"\
    metisfl\"\n ],\n \"schemaVersion\": 39,\n \"editable\": true,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\": \"now-3h\"\
    ,\n  \"to\": \"now\"\n },\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\": \"Data\
    \ source\",\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\",\n    \"current\": {\n     \"text\": \"default\"\
    ,\n     \"value\": \"default\"\n    }\n   },\n   {\n    \"name\": \"namespace\",\n    \"label\": \"Namespace\",\n    \"\
    type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n \
    \   \"query\": {\n     \"query\": \"query_result(group by (namespace) (last_over_time(metisfl_round{namespace!=\\\"\\\"\
    }[$__range]) or label_replace(last_over_time(metisfl_operator_federation_condition{federation_namespace!=\\\"\\\", condition=\\\
    \"Progressing\\\"}[$__range]), \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.+)\\\")))\",\n     \"\
    refId\": \"namespace\"\n    },\n    \"regex\": \"/=\\\"([^\\\"]+)\\\"/\",\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n\
    \   {\n    \"name\": \"federation\",\n    \"label\": \"Federation\",\n    \"type\": \"query\",\n    \"datasource\": {\n\
    \     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\": {\n     \"query\": \"query_result(group\
    \ by (federation) (last_over_time(metisfl_round{namespace=\\\"$namespace\\\"}[$__range]) or label_replace(last_over_time(metisfl_operator_federation_condition{federation_namespace=\\\
    \"$namespace\\\", condition=\\\"Progressing\\\"}[$__range]), \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.+)\\\")))\",\n     \"refId\": \"federation\"\n    },\n    \"regex\": \"/=\\\"([^\\\"]+)\\\"/\",\n    \"refresh\"\
    : 2,\n    \"sort\": 1\n   }\n  ]\n },\n \"panels\": [\n  {\n   \"id\": 1,\n   \"type\": \"stat\",\n   \"title\": \"Conditions\"\
    ,\n   \"description\": \"The conditions in the federation's status, with their reasons. `metisfl describe` shows their\
    \ messages.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\"\
    : {\n    \"x\": 0,\n    \"y\": 0,\n    \"w\": 24,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n \
    \    \"unit\": \"none\",\n     \"noValue\": \"No data\"\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n   \
    \ \"colorMode\": \"none\",\n    \"textMode\": \"name\"\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n    \
    \ \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"group\
    \ by (condition, status, reason) (metisfl_operator_federation_condition{federation_namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\"})\",\n     \"legendFormat\": \"{{condition}}: {{status}} ({{reason}})\",\n     \"instant\": true,\n\
    \     \"range\": false,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n \
    \     \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"absent(metisfl_operator_federation_condition{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"Unknown: Prometheus has no conditions\
    \ of this federation\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n\
    \  {\n   \"id\": 2,\n   \"type\": \"stat\",\n   \"title\": \"Round\",\n   \"description\": \"The round in progress, or\
    \ the last committed one if none is open.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 4,\n    \"w\": 6,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\"\n    },\n    \"overrides\": []\n   },\n\
    \   \"options\": {\n    \"colorMode\": \"none\",\n    \"textMode\": \"value_and_name\"\n   },\n   \"targets\": [\n   \
    \ {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max(metisfl_round{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"})\",\n    \
    \ \"legendFormat\": \"round\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n \
    \  ]\n  },\n  {\n   \"id\": 3,\n   \"type\": \"stat\",\n   \"title\": \"Model version\",\n   \"description\": \"The newest\
    \ committed version of the global model.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 6,\n    \"y\": 4,\n    \"w\": 6,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\"\n    },\n    \"overrides\": []\n   },\n\
    \   \"options\": {\n    \"colorMode\": \"none\",\n    \"textMode\": \"value_and_name\"\n   },\n   \"targets\": [\n   \
    \ {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max(metisfl_model_version{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"})\"\
    ,\n     \"legendFormat\": \"version\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n\
    \    }\n   ]\n  },\n  {\n   \"id\": 4,\n   \"type\": \"stat\",\n   \"title\": \"Learners ready\",\n   \"description\"\
    : \"The learners that can take tasks, and the number that the spec asks for. Both are 0 after the end.\",\n   \"datasource\"\
    : {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\"\
    : 4,\n    \"w\": 6,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"\
    noValue\": \"No data\"\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n    \"colorMode\": \"none\",\n    \"\
    textMode\": \"value_and_name\"\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n    \
    \  \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_learners{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", state=\\\"ready\\\"})\",\n     \"legendFormat\": \"ready\",\n     \"\
    instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_learners{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", state=\\\"desired\\\"})\",\n     \"legendFormat\": \"desired\",\n  \
    \   \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 5,\n  \
    \ \"type\": \"stat\",\n   \"title\": \"Metrics\",\n   \"description\": \"The metrics of the newest evaluated version,\
    \ which need not be the published one.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 18,\n    \"y\": 4,\n    \"w\": 6,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\"\n    },\n    \"overrides\": []\n   },\n\
    \   \"options\": {\n    \"colorMode\": \"none\",\n    \"textMode\": \"value_and_name\"\n   },\n   \"targets\": [\n   \
    \ {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max by (metric, source) (metisfl_model_metric{namespace=\\\"$namespace\\\", federation=\\\"\
    $federation\\\"})\",\n     \"legendFormat\": \"{{metric}} ({{source}})\",\n     \"instant\": true,\n     \"range\": false,\n\
    \     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 6,\n   \"type\": \"timeseries\",\n   \"title\": \"Metrics\
    \ of the global model\",\n   \"description\": \"The metrics on held-out examples of the newest version that learners or\
    \ evaluators had evaluated.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n\
    \   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 8,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n \
    \  },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (metric, source) (metisfl_model_metric{namespace=\\\"\
    $namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"{{metric}} ({{source}})\",\n     \"instant\"\
    : false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 7,\n   \"type\": \"timeseries\"\
    ,\n   \"title\": \"Learners\",\n   \"description\": \"Learners that the spec asks for, that are connected, that can take\
    \ tasks, and that are in the round.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 8,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n \
    \  },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (state) (metisfl_learners{namespace=\\\"$namespace\\\"\
    , federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"{{state}}\",\n     \"instant\": false,\n     \"range\"\
    : true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 8,\n   \"type\": \"timeseries\",\n   \"title\"\
    : \"Duration of a round\",\n   \"description\": \"The mean time from first task to commit of the rounds that have just\
    \ ended. Not available if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\"\
    : \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 16,\n    \"w\": 12,\n    \"h\": 8\n   },\n  \
    \ \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"s\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n\
    \      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n\
    \    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum(rate(metisfl_round_seconds_sum{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval])) / (sum(rate(metisfl_round_seconds_count{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval])) > 0)\",\n     \"legendFormat\": \"mean\",\n    \
    \ \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 9,\n   \"\
    type\": \"timeseries\",\n   \"title\": \"Time in the controller\",\n   \"description\": \"The mean time for each round.\
    \ Unlike the history's phase of that name, aggregation includes the work while updates still arrive. Not available if\
    \ participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n \
    \  },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 16,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"s\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n \
    \  },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum(rate(metisfl_aggregation_seconds_sum{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"}[$__rate_interval])) / (sum(rate(metisfl_aggregation_seconds_count{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"}[$__rate_interval])) > 0)\",\n     \"legendFormat\": \"aggregate\",\n     \"instant\"\
    : false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum(rate(metisfl_commit_seconds_sum{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval])) / (sum(rate(metisfl_commit_seconds_count{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval])) > 0)\",\n     \"legendFormat\": \"commit\",\n  \
    \   \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 10,\n \
    \  \"type\": \"timeseries\",\n   \"title\": \"Network\",\n   \"description\": \"The models that the controller sends and\
    \ receives, after encoding and compression. Not available if participants are secret.\",\n   \"datasource\": {\n    \"\
    type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 24,\n   \
    \ \"w\": 8,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"Bps\",\n     \"noValue\"\
    : \"No data\",\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"always\",\n \
    \     \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\"\
    ,\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\":\
    \ \"sum by (direction) (rate(metisfl_transfer_bytes_total{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"\
    }[$__rate_interval]))\",\n     \"legendFormat\": \"{{direction}}\",\n     \"instant\": false,\n     \"range\": true,\n\
    \     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 11,\n   \"type\": \"timeseries\",\n   \"title\": \"Uploads\"\
    ,\n   \"description\": \"The number of uploads since the controller started, including the initial model. Not available\
    \ if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n\
    \   },\n   \"gridPos\": {\n    \"x\": 8,\n    \"y\": 24,\n    \"w\": 8,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n \
    \  },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (outcome) (metisfl_uploads_total{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"{{outcome}}\",\n     \"instant\": false,\n     \"range\"\
    : true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 12,\n   \"type\": \"timeseries\",\n   \"title\"\
    : \"Privacy budget \\u03b5\",\n   \"description\": \"The \\u03b5 of differential privacy, as in the status. \\\"At least\\\
    \" means that earlier spending is unknown.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 16,\n    \"y\": 24,\n    \"w\": 8,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n \
    \  },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_privacy_epsilon{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"spent\\\"}) unless on (namespace, federation) metisfl_privacy_incomplete\
    \ == 1\",\n     \"legendFormat\": \"spent\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\
    \n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_privacy_epsilon{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\", kind=\\\"spent\\\"}) and on (namespace, federation) metisfl_privacy_incomplete == 1\",\n     \"legendFormat\"\
    : \"spent, at least\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    },\n    {\n \
    \    \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n  \
    \   },\n     \"expr\": \"max(metisfl_privacy_epsilon{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\", kind=\\\
    \"budget\\\"})\",\n     \"legendFormat\": \"budget\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\"\
    : \"30s\"\n    }\n   ]\n  }\n ]\n}\n"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: metisfl-federations-dashboard
  namespace: metisfl-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/version: 0.7.0
    grafana_dashboard: '1'
data:
  metisfl-federations.json: "{\n \"uid\": \"metisfl-federations\",\n \"title\": \"MetisFL / All federations\",\n \"tags\"\
    : [\n  \"metisfl\"\n ],\n \"schemaVersion\": 39,\n \"editable\": true,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\"\
    : \"now-3h\",\n  \"to\": \"now\"\n },\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"\
    label\": \"Data source\",\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\",\n    \"current\": {\n     \"\
    text\": \"default\",\n     \"value\": \"default\"\n    }\n   }\n  ]\n },\n \"panels\": [\n  {\n   \"id\": 1,\n   \"type\"\
    : \"stat\",\n   \"title\": \"Problems\",\n   \"description\": \"The federations whose conditions report a problem, with\
    \ its reason. The operator exports the conditions.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\"\
    : \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 0,\n    \"w\": 24,\n    \"h\": 4\n   },\n   \"\
    fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\"\n    },\n    \"overrides\"\
    : []\n   },\n   \"options\": {\n    \"colorMode\": \"none\",\n    \"textMode\": \"name\"\n   },\n   \"targets\": [\n \
    \   {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"group by (federation_namespace, federation, reason) (metisfl_operator_federation_condition{condition=\\\
    \"Failed\\\", status=\\\"True\\\"} or metisfl_operator_federation_condition{reason=\\\"DeliveryFailed\\\"} or metisfl_operator_federation_condition{condition=~\\\
    \"ControllerAvailable|LearnersReady|Progressing\\\", status=\\\"False\\\", reason!~\\\"Starting|Suspended|Queued|ScaledDown|Completed|Failed|Expired\\\
    \"} or metisfl_operator_federation_condition{condition=\\\"RouteAccepted\\\", status=\\\"False\\\"} and on (federation_namespace,\
    \ federation) metisfl_operator_federation_condition{condition=\\\"Progressing\\\", status=\\\"True\\\"})\",\n     \"legendFormat\"\
    : \"{{federation_namespace}}/{{federation}}: {{reason}}\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\"\
    : \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"absent(metisfl_operator_leader) or group(max by (namespace, job) (metisfl_operator_leader)\
    \ == 0)\",\n     \"legendFormat\": \"Unknown: Prometheus finds no active operator\",\n     \"instant\": true,\n     \"\
    range\": false,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"group(metisfl_operator_watch_lag_seconds\
    \ > 0)\",\n     \"legendFormat\": \"Unknown: the operator is behind the API server\",\n     \"instant\": true,\n     \"\
    range\": false,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"D\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"group by (federation_namespace) (metisfl_operator_namespace_refused\
    \ == 1)\",\n     \"legendFormat\": \"Unknown: the operator has no access to namespace {{federation_namespace}}\",\n  \
    \   \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"E\",\n  \
    \   \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"absent(group\
    \ by (federation_namespace, federation, reason) (metisfl_operator_federation_condition{condition=\\\"Failed\\\", status=\\\
    \"True\\\"} or metisfl_operator_federation_condition{reason=\\\"DeliveryFailed\\\"} or metisfl_operator_federation_condition{condition=~\\\
    \"ControllerAvailable|LearnersReady|Progressing\\\", status=\\\"False\\\", reason!~\\\"Starting|Suspended|Queued|ScaledDown|Completed|Failed|Expired\\\
    \"} or metisfl_operator_federation_condition{condition=\\\"RouteAccepted\\\", status=\\\"False\\\"} and on (federation_namespace,\
    \ federation) metisfl_operator_federation_condition{condition=\\\"Progressing\\\", status=\\\"True\\\"}) or absent(metisfl_operator_leader)\
    \ or group(max by (namespace, job) (metisfl_operator_leader) == 0) or group(metisfl_operator_watch_lag_seconds > 0) or\
    \ group by (federation_namespace) (metisfl_operator_namespace_refused == 1))\",\n     \"legendFormat\": \"No federation\
    \ reports a problem\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n\
    \  {\n   \"id\": 2,\n   \"type\": \"timeseries\",\n   \"title\": \"Round\",\n   \"description\": \"The round in progress,\
    \ or the last committed one if none is open.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"\
    ${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 4,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\"\
    : {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n \
    \  },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_round)\",\n     \"legendFormat\"\
    : \"{{namespace}}/{{federation}}\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n   \
    \ }\n   ]\n  },\n  {\n   \"id\": 3,\n   \"type\": \"timeseries\",\n   \"title\": \"Rounds in the last hour\",\n   \"description\"\
    : \"The rounds that were committed since Prometheus first saw the federation within the last hour.\",\n   \"datasource\"\
    : {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\"\
    : 4,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n    \
    \ \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"\
    always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\"\
    : \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"\
    expr\": \"max by (namespace, federation) (metisfl_model_version) - min by (namespace, federation) (min_over_time(metisfl_model_version[1h]))\"\
    ,\n     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n     \"instant\": false,\n     \"range\": true,\n     \"\
    interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 4,\n   \"type\": \"timeseries\",\n   \"title\": \"Learners ready\"\
    ,\n   \"description\": \"The learners that can take tasks, as a share of those that the spec asks for.\",\n   \"datasource\"\
    : {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\"\
    : 12,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"percentunit\"\
    ,\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\"\
    : \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"max by (namespace, federation) (metisfl_learners{state=\\\"ready\\\"}) / max by (namespace, federation)\
    \ (metisfl_learners{state=\\\"desired\\\"} > 0)\",\n     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n     \"\
    instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 5,\n   \"type\"\
    : \"timeseries\",\n   \"title\": \"Rejected updates\",\n   \"description\": \"The number of rejected uploads since the\
    \ controller started. Not available if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\"\
    ,\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 12,\n    \"w\": 12,\n    \"h\"\
    : 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n   \
    \  \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\"\
    : 3\n     }\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation)\
    \ (metisfl_uploads_total{outcome=\\\"rejected\\\"})\",\n     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n   \
    \  \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 6,\n   \"\
    type\": \"timeseries\",\n   \"title\": \"Network\",\n   \"description\": \"The models that each controller sends and receives,\
    \ in both directions together. Not available if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\"\
    ,\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 20,\n    \"w\": 8,\n    \"h\":\
    \ 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"Bps\",\n     \"noValue\": \"No data\",\n    \
    \ \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\":\
    \ 3\n     }\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum by (namespace, federation)\
    \ (rate(metisfl_transfer_bytes_total[$__rate_interval]))\",\n     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n\
    \     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 7,\n\
    \   \"type\": \"timeseries\",\n   \"title\": \"Model versions not yet in spec.output\",\n   \"description\": \"The committed\
    \ versions that still have to be copied to their destination.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n\
    \    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 8,\n    \"y\": 20,\n    \"w\": 8,\n    \"h\": 8\n\
    \   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"\
    custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n\
    \     }\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\":\
    \ {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation)\
    \ (metisfl_output_pending)\",\n     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n     \"instant\": false,\n  \
    \   \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 8,\n   \"type\": \"timeseries\",\n\
    \   \"title\": \"Spent \\u03b5\",\n   \"description\": \"The \\u03b5 of federations with differential privacy. \\\"At\
    \ least\\\" means that earlier spending is unknown.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\"\
    : \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 16,\n    \"y\": 20,\n    \"w\": 8,\n    \"h\": 8\n   },\n  \
    \ \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"custom\":\
    \ {\n      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n\
    \    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n    \
    \  \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation)\
    \ (metisfl_privacy_epsilon{kind=\\\"spent\\\"}) unless on (namespace, federation) metisfl_privacy_incomplete == 1\",\n\
    \     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\"\
    : \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_privacy_epsilon{kind=\\\"spent\\\
    \"}) and on (namespace, federation) metisfl_privacy_incomplete == 1\",\n     \"legendFormat\": \"{{namespace}}/{{federation}},\
    \ at least\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  }\n ]\n}\n"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: metisfl-operator-dashboard
  namespace: metisfl-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/version: 0.7.0
    grafana_dashboard: '1'
data:
  metisfl-operator.json: "{\n \"uid\": \"metisfl-operator\",\n \"title\": \"MetisFL / Operator\",\n \"tags\": [\n  \"metisfl\"\
    \n ],\n \"schemaVersion\": 39,\n \"editable\": true,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\": \"now-3h\",\n\
    \  \"to\": \"now\"\n },\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\": \"Data\
    \ source\",\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\",\n    \"current\": {\n     \"text\": \"default\"\
    ,\n     \"value\": \"default\"\n    }\n   }\n  ]\n },\n \"panels\": [\n  {\n   \"id\": 1,\n   \"type\": \"timeseries\"\
    ,\n   \"title\": \"Federations\",\n   \"description\": \"The number of federations in each state. Each counts once, however\
    \ many replicas its operator has.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 0,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n \
    \  },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum by (state) (max by (namespace, job, state) (metisfl_operator_federations))\"\
    ,\n     \"legendFormat\": \"{{state}}\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n\
    \    }\n   ]\n  },\n  {\n   \"id\": 2,\n   \"type\": \"timeseries\",\n   \"title\": \"Reconciliations\",\n   \"description\"\
    : \"Reconciliations per second. An invalid spec waits for an edit, and an error is retried.\",\n   \"datasource\": {\n\
    \    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 0,\n\
    \    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"ops\",\n     \"noValue\"\
    : \"No data\",\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"always\",\n \
    \     \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\"\
    ,\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\":\
    \ \"sum by (result) (rate(metisfl_operator_reconciles_total[$__rate_interval]))\",\n     \"legendFormat\": \"{{result}}\"\
    ,\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 3,\n\
    \   \"type\": \"timeseries\",\n   \"title\": \"Duration of a reconciliation\",\n   \"description\": \"The mean time that\
    \ the operator needs to reconcile one federation.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\"\
    : \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 8,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"\
    fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"s\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n   \
    \   \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n\
    \    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum(rate(metisfl_operator_reconcile_seconds_sum[$__rate_interval]))\
    \ / (sum(rate(metisfl_operator_reconcile_seconds_count[$__rate_interval])) > 0)\",\n     \"legendFormat\": \"mean\",\n\
    \     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 4,\n\
    \   \"type\": \"timeseries\",\n   \"title\": \"Watch behind the API server\",\n   \"description\": \"How long the operator\
    \ has been missing changes. At 180 seconds, its liveness probe restarts it.\",\n   \"datasource\": {\n    \"type\": \"\
    prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 8,\n    \"w\": 12,\n\
    \    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"s\",\n     \"noValue\": \"No data\"\
    ,\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\"\
    : 3\n     }\n    },\n    \"overrides\": []\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_operator_watch_lag_seconds)\"\
    ,\n     \"legendFormat\": \"behind\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n \
    \   }\n   ]\n  }\n ]\n}\n"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: metisfl-site-dashboard
  namespace: metisfl-system
  labels:
    app.kubernetes.io/component: operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/version: 0.7.0
    grafana_dashboard: '1'
data:
  metisfl-site.json: "{\n \"uid\": \"metisfl-site\",\n \"title\": \"MetisFL / Site\",\n \"tags\": [\n  \"metisfl\"\n ],\n\
    \ \"schemaVersion\": 39,\n \"editable\": true,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\": \"now-3h\",\n  \"to\"\
    : \"now\"\n },\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\": \"Data source\"\
    ,\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\",\n    \"current\": {\n     \"text\": \"default\",\n  \
    \   \"value\": \"default\"\n    }\n   },\n   {\n    \"name\": \"namespace\",\n    \"label\": \"Namespace\",\n    \"type\"\
    : \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\"\
    : {\n     \"query\": \"query_result(group by (namespace) (last_over_time(metisfl_round{namespace!=\\\"\\\"}[$__range])\
    \ or label_replace(last_over_time(metisfl_operator_federation_condition{federation_namespace!=\\\"\\\", condition=\\\"\
    Progressing\\\"}[$__range]), \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.+)\\\")))\",\n     \"\
    refId\": \"namespace\"\n    },\n    \"regex\": \"/=\\\"([^\\\"]+)\\\"/\",\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n\
    \   {\n    \"name\": \"federation\",\n    \"label\": \"Federation\",\n    \"type\": \"query\",\n    \"datasource\": {\n\
    \     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\": {\n     \"query\": \"query_result(group\
    \ by (federation) (last_over_time(metisfl_round{namespace=\\\"$namespace\\\"}[$__range]) or label_replace(last_over_time(metisfl_operator_federation_condition{federation_namespace=\\\
    \"$namespace\\\", condition=\\\"Progressing\\\"}[$__range]), \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.+)\\\")))\",\n     \"refId\": \"federation\"\n    },\n    \"regex\": \"/=\\\"([^\\\"]+)\\\"/\",\n    \"refresh\"\
    : 2,\n    \"sort\": 1\n   },\n   {\n    \"name\": \"learner\",\n    \"label\": \"Learner\",\n    \"type\": \"query\",\n\
    \    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\": {\n  \
    \   \"query\": \"query_result(group by (learner) (last_over_time(metisfl_learner_metric{namespace=\\\"$namespace\\\",\
    \ federation=\\\"$federation\\\"}[$__range])))\",\n     \"refId\": \"learner\"\n    },\n    \"regex\": \"/=\\\"([^\\\"\
    ]+)\\\"/\",\n    \"refresh\": 2,\n    \"sort\": 1\n   }\n  ]\n },\n \"panels\": [\n  {\n   \"id\": 1,\n   \"type\": \"\
    stat\",\n   \"title\": \"Metrics on this learner's data\",\n   \"description\": \"This learner's latest evaluation since\
    \ the controller started. It may be of an earlier version.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n \
    \   \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 0,\n    \"y\": 0,\n    \"w\": 18,\n    \"h\": 4\n\
    \   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\"\n    },\n\
    \    \"overrides\": []\n   },\n   \"options\": {\n    \"colorMode\": \"none\",\n    \"textMode\": \"value_and_name\"\n\
    \   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n  \
    \    \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (metric) (metisfl_learner_metric{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\", learner=\\\"$learner\\\"})\",\n     \"legendFormat\": \"{{metric}}\",\n     \"instant\"\
    : true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 2,\n   \"type\": \"stat\"\
    ,\n   \"title\": \"Model version\",\n   \"description\": \"The newest committed version of the global model.\",\n   \"\
    datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\": {\n    \"x\": 18,\n\
    \    \"y\": 0,\n    \"w\": 6,\n    \"h\": 4\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\"\
    ,\n     \"noValue\": \"No data\"\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n    \"colorMode\": \"none\"\
    ,\n    \"textMode\": \"value_and_name\"\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_model_version{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"version\",\n     \"instant\": true,\n\
    \     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 3,\n   \"type\": \"timeseries\"\
    ,\n   \"title\": \"Metrics over time\",\n   \"description\": \"The metrics of the global model on this learner's held-out\
    \ examples.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"gridPos\"\
    : {\n    \"x\": 0,\n    \"y\": 4,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n \
    \    \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\"\
    ,\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n   },\n   \"targets\"\
    : [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max by (metric) (metisfl_learner_metric{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \", learner=\\\"$learner\\\"})\",\n     \"legendFormat\": \"{{metric}}\",\n     \"instant\": false,\n     \"range\": true,\n\
    \     \"interval\": \"30s\"\n    }\n   ]\n  },\n  {\n   \"id\": 4,\n   \"type\": \"timeseries\",\n   \"title\": \"Lowest\
    \ and highest of all learners\",\n   \"description\": \"The range of the learners' latest evaluations, without learners\
    \ that keep their metrics to themselves.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"gridPos\": {\n    \"x\": 12,\n    \"y\": 4,\n    \"w\": 12,\n    \"h\": 8\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"none\",\n     \"noValue\": \"No data\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"showPoints\": \"always\",\n      \"pointSize\": 3\n     }\n    },\n    \"overrides\": []\n \
    \  },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"min by (metric) (metisfl_learner_metric{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"{{metric}}, lowest\",\n     \"instant\": false,\n  \
    \   \"range\": true,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n    \
    \  \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (metric) (metisfl_learner_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"{{metric}}, highest\",\n     \"instant\"\
    : false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ]\n  }\n ]\n}\n"
