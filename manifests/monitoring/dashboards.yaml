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
    app.kubernetes.io/version: 0.12.0
    grafana_dashboard: '1'
data:
  metisfl-federation.json: "{\n \"uid\": \"metisfl-federation\",\n \"title\": \"MetisFL / Federation\",\n \"tags\": [\n  \"\
    metisfl\"\n ],\n \"schemaVersion\": 39,\n \"editable\": true,\n \"graphTooltip\": 1,\n \"refresh\": \"30s\",\n \"time\"\
    : {\n  \"from\": \"now-6h\",\n  \"to\": \"now\"\n },\n \"links\": [\n  {\n   \"title\": \"MetisFL\",\n   \"type\": \"\
    dashboards\",\n   \"tags\": [\n    \"metisfl\"\n   ],\n   \"asDropdown\": true,\n   \"includeVars\": true,\n   \"keepTime\"\
    : true\n  }\n ],\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\": \"Data source\"\
    ,\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\",\n    \"current\": {\n     \"text\": \"default\",\n  \
    \   \"value\": \"default\"\n    }\n   },\n   {\n    \"name\": \"namespace\",\n    \"label\": \"Namespace\",\n    \"type\"\
    : \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\"\
    : {\n     \"query\": \"query_result(group by (namespace) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\") or last_over_time(metisfl_round{namespace!=\\\
    \"\\\", federation!=\\\"\\\"}[$__range])))\",\n     \"refId\": \"namespace\"\n    },\n    \"regex\": \"/=\\\"([^\\\"]+)\\\
    \"/\",\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n   {\n    \"name\": \"federation\",\n    \"label\": \"Federation\"\
    ,\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n\
    \    },\n    \"query\": {\n     \"query\": \"query_result(group by (federation) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\
    \"$namespace\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\") or\
    \ last_over_time(metisfl_round{namespace=\\\"$namespace\\\", federation!=\\\"\\\"}[$__range])))\",\n     \"refId\": \"\
    federation\"\n    },\n    \"regex\": \"/=\\\"([^\\\"]+)\\\"/\",\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n   {\n \
    \   \"name\": \"metric\",\n    \"label\": \"Metric\",\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\"\
    : \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\": {\n     \"query\": \"query_result(group by\
    \ (metric) (label_replace(metisfl_operator_federation_result_metric{federation_namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\") or last_over_time(metisfl_model_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__range])))\",\n     \"refId\": \"metric\"\n    },\n    \"regex\":\
    \ \"/=\\\"([^\\\"]+)\\\"/\",\n    \"refresh\": 2,\n    \"sort\": 1,\n    \"multi\": true,\n    \"includeAll\": true,\n\
    \    \"current\": {\n     \"text\": \"All\",\n     \"value\": \"$__all\"\n    }\n   }\n  ]\n },\n \"panels\": [\n  {\n\
    \   \"id\": 1,\n   \"type\": \"stat\",\n   \"title\": \"State\",\n   \"description\": \"The federation's state and its\
    \ reason. `metisfl describe` has the details, and says what to do.\",\n   \"datasource\": {\n    \"type\": \"prometheus\"\
    ,\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"\
    color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"Unknown\",\n    \
    \ \"mappings\": [\n      {\n       \"type\": \"value\",\n       \"options\": {\n        \"0\": {\n         \"text\": \"\
    Complete\",\n         \"color\": \"dark-blue\"\n        },\n        \"1\": {\n         \"text\": \"Suspended\",\n    \
    \     \"color\": \"#5f6570\"\n        },\n        \"2\": {\n         \"text\": \"Running\",\n         \"color\": \"dark-green\"\
    \n        },\n        \"3\": {\n         \"text\": \"Waiting\",\n         \"color\": \"yellow\"\n        },\n        \"\
    4\": {\n         \"text\": \"Degraded\",\n         \"color\": \"dark-orange\"\n        },\n        \"5\": {\n        \
    \ \"text\": \"Stuck\",\n         \"color\": \"dark-red\"\n        },\n        \"6\": {\n         \"text\": \"Failed\"\
    ,\n         \"color\": \"dark-red\"\n        },\n        \"7\": {\n         \"text\": \"Unknown\",\n         \"color\"\
    : \"dark-purple\"\n        }\n       }\n      }\n     ]\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n   \
    \ \"colorMode\": \"background_solid\",\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\",\n    \"justifyMode\"\
    : \"center\",\n    \"orientation\": \"horizontal\",\n    \"wideLayout\": false,\n    \"reduceOptions\": {\n     \"calcs\"\
    : [\n      \"last\"\n     ]\n    },\n    \"text\": {\n     \"titleSize\": 16,\n     \"valueSize\": 32\n    }\n   },\n\
    \   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"7 * label_replace(group(metisfl_operator_watch_lag_seconds > 0), \\\"reason\\\
    \", \\\"The operator is behind the API server\\\", \\\"\\\", \\\"(.*)\\\") or on () topk(1, max by (namespace, federation,\
    \ reason) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on (namespace, federation) max\
    \ by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or\
    \ on (namespace, federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace,\
    \ federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\
    \")) == 4 or on (namespace, federation) label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", metric=\\\"loss\\\"} != metisfl_model_metric{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\", metric=\\\"loss\\\"}), \\\"reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\
    \") or on (namespace, federation) label_replace(3 * group by (namespace, federation) (metisfl_awaited_sites{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"} > 0), \\\"reason\\\", \\\"WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\"\
    ) or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\
    \")) or on (namespace, federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) or on ()\
    \ label_replace(vector(7), \\\"reason\\\", \\\"Prometheus has no data of it\\\", \\\"\\\", \\\"(.*)\\\")\",\n     \"legendFormat\"\
    : \"{{reason}}\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\"\
    : {\n    \"x\": 0,\n    \"w\": 6,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n  {\n   \"id\": 2,\n   \"type\": \"bargauge\"\
    ,\n   \"title\": \"Progress\",\n   \"description\": \"The committed rounds as a share of maxRounds. A run may end earlier.\"\
    ,\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"percentunit\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\"\
    : \"blue\"\n     },\n     \"noValue\": \"-\",\n     \"min\": 0,\n     \"max\": 1,\n     \"decimals\": 0\n    },\n    \"\
    overrides\": []\n   },\n   \"options\": {\n    \"displayMode\": \"basic\",\n    \"orientation\": \"horizontal\",\n   \
    \ \"valueMode\": \"text\",\n    \"showUnfilled\": true,\n    \"reduceOptions\": {\n     \"calcs\": [\n      \"last\"\n\
    \     ]\n    },\n    \"text\": {\n     \"valueSize\": 32\n    }\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\"\
    ,\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\":\
    \ \"group by (namespace, federation) (label_replace(metisfl_operator_federation_condition{federation_namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\", condition=\\\"Complete\\\", status=\\\"True\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\
    \"federation_namespace\\\", \\\"(.*)\\\")) or max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"committed\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\")) / max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"limit\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"Progress\",\n     \"instant\": true,\n     \"range\": false,\n     \"\
    interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 6,\n    \"w\": 5,\n    \"h\": 4,\n    \"y\": 0\n   }\n\
    \  },\n  {\n   \"id\": 3,\n   \"type\": \"stat\",\n   \"title\": \"Rounds\",\n   \"description\": \"The round in progress\
    \ or the last one, maxRounds, and the round that made the run's result so far.\",\n   \"datasource\": {\n    \"type\"\
    : \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"\
    none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"\
    Unknown\",\n     \"mappings\": []\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n    \"colorMode\": \"none\"\
    ,\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\",\n    \"justifyMode\": \"center\",\n    \"orientation\"\
    : \"vertical\",\n    \"wideLayout\": false,\n    \"reduceOptions\": {\n     \"calcs\": [\n      \"last\"\n     ]\n   \
    \ },\n    \"text\": {\n     \"titleSize\": 14,\n     \"valueSize\": 26\n    }\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"max by (namespace, federation) (metisfl_round{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"}) or max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\", kind=\\\"current\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\"\
    , \\\"(.*)\\\"))\",\n     \"legendFormat\": \"current\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\"\
    : \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"limit\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"limit\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\"\
    : \"30s\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"result\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"result\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\"\
    : \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 11,\n    \"w\": 5,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n \
    \ {\n   \"id\": 4,\n   \"type\": \"stat\",\n   \"title\": \"Learners ready\",\n   \"description\": \"The learners that\
    \ can take tasks, and the number that the spec asks for. Both are 0 after the end.\",\n   \"datasource\": {\n    \"type\"\
    : \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"\
    none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"\
    Unknown\",\n     \"mappings\": []\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n    \"colorMode\": \"none\"\
    ,\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\",\n    \"justifyMode\": \"center\",\n    \"orientation\"\
    : \"vertical\",\n    \"wideLayout\": false,\n    \"reduceOptions\": {\n     \"calcs\": [\n      \"last\"\n     ]\n   \
    \ },\n    \"text\": {\n     \"titleSize\": 14,\n     \"valueSize\": 26\n    }\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"max by (namespace, federation) (metisfl_learners{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \", state=\\\"ready\\\"}) or 0 * group by (namespace, federation) (label_replace(metisfl_operator_federation_condition{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", condition=\\\"ControllerAvailable\\\", status=\\\"False\\\"}, \\\"namespace\\\
    \", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"ready\",\n     \"instant\":\
    \ true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation)\
    \ (metisfl_learners{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\", state=\\\"desired\\\"})\",\n     \"\
    legendFormat\": \"desired\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ],\n\
    \   \"gridPos\": {\n    \"x\": 16,\n    \"w\": 4,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n  {\n   \"id\": 5,\n   \"\
    type\": \"stat\",\n   \"title\": \"Privacy budget \\u03b5\",\n   \"description\": \"The \\u03b5 of differential privacy,\
    \ as in the status. \\\"At least\\\" means that earlier spending is unknown.\",\n   \"datasource\": {\n    \"type\": \"\
    prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\"\
    ,\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"Unknown\"\
    ,\n     \"mappings\": [\n      {\n       \"type\": \"value\",\n       \"options\": {\n        \"-1\": {\n         \"text\"\
    : \"Not used\",\n         \"color\": \"text\"\n        }\n       }\n      }\n     ]\n    },\n    \"overrides\": []\n \
    \  },\n   \"options\": {\n    \"colorMode\": \"none\",\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\"\
    ,\n    \"justifyMode\": \"center\",\n    \"orientation\": \"vertical\",\n    \"wideLayout\": false,\n    \"reduceOptions\"\
    : {\n     \"calcs\": [\n      \"last\"\n     ]\n    },\n    \"text\": {\n     \"titleSize\": 14,\n     \"valueSize\":\
    \ 26\n    }\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\"\
    ,\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"label_replace(max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"spent\\\"}) and on (namespace, federation) metisfl_privacy_incomplete{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"} == 1, \\\"kind\\\", \\\"at least\\\", \\\"\\\", \\\"(.*)\\\") or on\
    \ (namespace, federation) max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace=\\\"$namespace\\\",\
    \ federation=\\\"$federation\\\", kind=\\\"spent\\\"}) or on (namespace, federation) max by (namespace, federation, kind)\
    \ (label_replace(metisfl_operator_federation_epsilon{federation_namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"{{kind}}\"\
    ,\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n\
    \     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    max(metisfl_privacy_epsilon{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"budget\\\"})\",\n \
    \    \"legendFormat\": \"budget\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    },\n\
    \    {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"-group(max by (namespace, federation) (metisfl_round{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\"}) or max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"current\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))) unless on () (label_replace(max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"spent\\\"}) and on (namespace, federation) metisfl_privacy_incomplete{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"} == 1, \\\"kind\\\", \\\"at least\\\", \\\"\\\", \\\"(.*)\\\") or on\
    \ (namespace, federation) max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace=\\\"$namespace\\\",\
    \ federation=\\\"$federation\\\", kind=\\\"spent\\\"}) or on (namespace, federation) max by (namespace, federation, kind)\
    \ (label_replace(metisfl_operator_federation_epsilon{federation_namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")))\",\n     \"legendFormat\": \"differential\
    \ privacy\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\"\
    : {\n    \"x\": 20,\n    \"w\": 4,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n  {\n   \"id\": 6,\n   \"type\": \"table\"\
    ,\n   \"title\": \"Model\",\n   \"description\": \"The metrics of the run's result, which may be an earlier and better\
    \ version, and of the newest version that Prometheus has seen. \\u00b1 is the standard error from the noise of private\
    \ metrics, and a partial result lacks some of the held-out examples.\",\n   \"datasource\": {\n    \"type\": \"prometheus\"\
    ,\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"\
    color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"No model has been\
    \ evaluated\",\n     \"custom\": {\n      \"minWidth\": 70\n     }\n    },\n    \"overrides\": [\n     {\n      \"matcher\"\
    : {\n       \"id\": \"byName\",\n       \"options\": \"Metric\"\n      },\n      \"properties\": [\n       {\n       \
    \ \"id\": \"noValue\",\n        \"value\": \"-\"\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"\
    id\": \"byName\",\n       \"options\": \"Source\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\"\
    ,\n        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 90\n       }\n\
    \      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Result\"\n      },\n\
    \      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n    \
    \    \"id\": \"custom.width\",\n        \"value\": 80\n       },\n       {\n        \"id\": \"mappings\",\n        \"\
    value\": [\n         {\n          \"type\": \"special\",\n          \"options\": {\n           \"match\": \"nan\",\n \
    \          \"result\": {\n            \"text\": \"NaN\",\n            \"color\": \"red\"\n           }\n          }\n\
    \         }\n        ]\n       },\n       {\n        \"id\": \"custom.cellOptions\",\n        \"value\": {\n         \"\
    type\": \"color-text\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\"\
    ,\n       \"options\": \"Note\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"\
    value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 80\n       }\n      ]\n   \
    \  },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Last seen\"\n      },\n      \"\
    properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n        \"id\"\
    : \"custom.width\",\n        \"value\": 90\n       },\n       {\n        \"id\": \"mappings\",\n        \"value\": [\n\
    \         {\n          \"type\": \"special\",\n          \"options\": {\n           \"match\": \"nan\",\n           \"\
    result\": {\n            \"text\": \"NaN\",\n            \"color\": \"red\"\n           }\n          }\n         }\n \
    \       ]\n       },\n       {\n        \"id\": \"custom.cellOptions\",\n        \"value\": {\n         \"type\": \"color-text\"\
    \n        }\n       }\n      ]\n     }\n    ]\n   },\n   \"options\": {\n    \"cellHeight\": \"sm\"\n   },\n   \"targets\"\
    : [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max by (metric, source, note) (label_replace(metisfl_operator_federation_result_metric{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\
    \"))\",\n     \"legendFormat\": \"Result\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\
    ,\n     \"format\": \"table\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\"\
    ,\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (metric, source) (metisfl_model_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}) or (last_over_time((max by (metric, source) (metisfl_model_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}))[$__range:30s]) and on () (group by (namespace, federation) (label_replace(metisfl_operator_federation_condition{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", condition=\\\"ControllerAvailable\\\", status=\\\"False\\\"}, \\\"namespace\\\
    \", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) and max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"result\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))))\",\n     \"legendFormat\": \"Last seen\",\n     \"instant\": true,\n     \"range\": false,\n    \
    \ \"interval\": \"30s\",\n     \"format\": \"table\"\n    }\n   ],\n   \"transformations\": [\n    {\n     \"id\": \"\
    merge\",\n     \"options\": {}\n    },\n    {\n     \"id\": \"organize\",\n     \"options\": {\n      \"excludeByName\"\
    : {\n       \"Time\": true\n      },\n      \"indexByName\": {\n       \"metric\": 0,\n       \"source\": 1,\n       \"\
    Value #A\": 2,\n       \"note\": 3,\n       \"Value #B\": 4\n      },\n      \"renameByName\": {\n       \"metric\": \"\
    Metric\",\n       \"source\": \"Source\",\n       \"Value #A\": \"Result\",\n       \"note\": \"Note\",\n       \"Value\
    \ #B\": \"Last seen\"\n      }\n     }\n    },\n    {\n     \"id\": \"sortBy\",\n     \"options\": {\n      \"sort\":\
    \ [\n       {\n        \"field\": \"Source\",\n        \"desc\": false\n       }\n      ]\n     }\n    },\n    {\n   \
    \  \"id\": \"sortBy\",\n     \"options\": {\n      \"sort\": [\n       {\n        \"field\": \"Metric\",\n        \"desc\"\
    : false\n       }\n      ]\n     }\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 0,\n    \"w\": 9,\n    \"h\": 10,\n  \
    \  \"y\": 4\n   }\n  },\n  {\n   \"id\": 7,\n   \"type\": \"table\",\n   \"title\": \"Waiting for\",\n   \"description\"\
    : \"Absent learners, and work that has lasted a minute. A round with a quorum need not wait for all. An absent learner\
    \ has a time if the run waits for it. Its return, or a limit in spec.termination, ends that. Not available if participants\
    \ are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\"\
    : {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\"\
    : \"text\"\n     },\n     \"noValue\": \"Nobody is reported as absent, or as busy for over a minute\",\n     \"custom\"\
    : {\n      \"minWidth\": 70\n     }\n    },\n    \"overrides\": [\n     {\n      \"matcher\": {\n       \"id\": \"byName\"\
    ,\n       \"options\": \"Learner\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n      \
    \  \"value\": \"-\"\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\"\
    : \"State\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n   \
    \    },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 80\n       },\n       {\n        \"id\": \"mappings\"\
    ,\n        \"value\": [\n         {\n          \"type\": \"value\",\n          \"options\": {\n           \"0\": {\n \
    \           \"text\": \"Working\",\n            \"color\": \"dark-green\"\n           },\n           \"1\": {\n      \
    \      \"text\": \"Absent\",\n            \"color\": \"dark-orange\"\n           },\n           \"2\": {\n           \
    \ \"text\": \"Stalled\",\n            \"color\": \"dark-red\"\n           }\n          }\n         }\n        ]\n    \
    \   },\n       {\n        \"id\": \"custom.cellOptions\",\n        \"value\": {\n         \"type\": \"color-background\"\
    ,\n         \"mode\": \"basic\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"\
    byName\",\n       \"options\": \"Activity\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\"\
    ,\n        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 100\n       }\n\
    \      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Progress\"\n      },\n\
    \      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n    \
    \    \"id\": \"custom.width\",\n        \"value\": 110\n       },\n       {\n        \"id\": \"unit\",\n        \"value\"\
    : \"percentunit\"\n       },\n       {\n        \"id\": \"min\",\n        \"value\": 0\n       },\n       {\n        \"\
    id\": \"max\",\n        \"value\": 1\n       },\n       {\n        \"id\": \"decimals\",\n        \"value\": 0\n     \
    \  },\n       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\"\
    : \"blue\"\n        }\n       },\n       {\n        \"id\": \"custom.cellOptions\",\n        \"value\": {\n         \"\
    type\": \"gauge\",\n         \"mode\": \"basic\",\n         \"valueDisplayMode\": \"text\"\n        }\n       }\n    \
    \  ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"So far\"\n      },\n  \
    \    \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n      \
    \  \"id\": \"custom.width\",\n        \"value\": 90\n       },\n       {\n        \"id\": \"unit\",\n        \"value\"\
    : \"s\"\n       },\n       {\n        \"id\": \"decimals\",\n        \"value\": 1\n       }\n      ]\n     },\n     {\n\
    \      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Left\"\n      },\n      \"properties\": [\n \
    \      {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\"\
    ,\n        \"value\": 90\n       },\n       {\n        \"id\": \"unit\",\n        \"value\": \"s\"\n       },\n      \
    \ {\n        \"id\": \"decimals\",\n        \"value\": 1\n       }\n      ]\n     }\n    ]\n   },\n   \"options\": {\n\
    \    \"cellHeight\": \"sm\"\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"\
    type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"2 * max by (learner, activity) (metisfl_work_stalled{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}) or on (learner) max by (learner, activity) (metisfl_learner_absent{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}) or group by (learner) (label_replace(group by (group) (metisfl_awaited_sites{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"} > 0) unless on (group) metisfl_learner_absent{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"}, \\\"learner\\\", \\\"$1\\\", \\\"group\\\", \\\"(.*)\\\"))\",\n     \"legendFormat\"\
    : \"State\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\",\n     \"format\": \"table\"\
    \n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max by (learner, activity) (metisfl_work_progress_ratio{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\"})\",\n     \"legendFormat\": \"Progress\",\n     \"instant\": true,\n     \"range\": false,\n     \"\
    interval\": \"30s\",\n     \"format\": \"table\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n    \
    \  \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (learner, activity) (metisfl_work_seconds{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}) or on (learner) max by (learner, activity) (metisfl_awaited_seconds{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"So far\",\n     \"instant\": true,\n \
    \    \"range\": false,\n     \"interval\": \"30s\",\n     \"format\": \"table\"\n    },\n    {\n     \"refId\": \"D\"\
    ,\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\":\
    \ \"max by (learner, activity) (metisfl_work_remaining_seconds{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"})\",\n     \"legendFormat\": \"Left\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\
    ,\n     \"format\": \"table\"\n    }\n   ],\n   \"transformations\": [\n    {\n     \"id\": \"merge\",\n     \"options\"\
    : {}\n    },\n    {\n     \"id\": \"organize\",\n     \"options\": {\n      \"excludeByName\": {\n       \"Time\": true\n\
    \      },\n      \"indexByName\": {\n       \"learner\": 0,\n       \"Value #A\": 1,\n       \"activity\": 2,\n      \
    \ \"Value #B\": 3,\n       \"Value #C\": 4,\n       \"Value #D\": 5\n      },\n      \"renameByName\": {\n       \"learner\"\
    : \"Learner\",\n       \"Value #A\": \"State\",\n       \"activity\": \"Activity\",\n       \"Value #B\": \"Progress\"\
    ,\n       \"Value #C\": \"So far\",\n       \"Value #D\": \"Left\"\n      }\n     }\n    },\n    {\n     \"id\": \"sortBy\"\
    ,\n     \"options\": {\n      \"sort\": [\n       {\n        \"field\": \"Left\",\n        \"desc\": true\n       }\n\
    \      ]\n     }\n    },\n    {\n     \"id\": \"sortBy\",\n     \"options\": {\n      \"sort\": [\n       {\n        \"\
    field\": \"State\",\n        \"desc\": true\n       }\n      ]\n     }\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 9,\n\
    \    \"w\": 11,\n    \"h\": 10,\n    \"y\": 4\n   }\n  },\n  {\n   \"id\": 8,\n   \"type\": \"table\",\n   \"title\":\
    \ \"Warnings\",\n   \"description\": \"The kinds of warnings in the federation's status. `metisfl describe` shows their\
    \ messages.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\"\
    : {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\"\
    : \"text\"\n     },\n     \"noValue\": \"None reported\",\n     \"custom\": {\n      \"minWidth\": 70\n     }\n    },\n\
    \    \"overrides\": [\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Reason\"\n    \
    \  },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n\
    \        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"orange\"\n\
    \        }\n       },\n       {\n        \"id\": \"custom.cellOptions\",\n        \"value\": {\n         \"type\": \"\
    color-text\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n      \
    \ \"options\": \"hidden\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\"\
    : \"-\"\n       }\n      ]\n     }\n    ]\n   },\n   \"options\": {\n    \"cellHeight\": \"sm\"\n   },\n   \"targets\"\
    : [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"group by (reason) (label_replace(metisfl_operator_federation_warning{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\
    \"))\",\n     \"legendFormat\": \"hidden\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\
    ,\n     \"format\": \"table\"\n    }\n   ],\n   \"transformations\": [\n    {\n     \"id\": \"merge\",\n     \"options\"\
    : {}\n    },\n    {\n     \"id\": \"organize\",\n     \"options\": {\n      \"excludeByName\": {\n       \"Time\": true,\n\
    \       \"Value\": true\n      },\n      \"indexByName\": {\n       \"reason\": 0,\n       \"Value\": 1\n      },\n  \
    \    \"renameByName\": {\n       \"reason\": \"Reason\",\n       \"Value\": \"hidden\"\n      }\n     }\n    },\n    {\n\
    \     \"id\": \"sortBy\",\n     \"options\": {\n      \"sort\": [\n       {\n        \"field\": \"Reason\",\n        \"\
    desc\": false\n       }\n      ]\n     }\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 20,\n    \"w\": 4,\n    \"h\": 10,\n\
    \    \"y\": 4\n   }\n  },\n  {\n   \"id\": 9,\n   \"type\": \"timeseries\",\n   \"title\": \"$metric\",\n   \"description\"\
    : \"The newest evaluated version on held-out examples or, without a controller, the result. NaN leaves a gap.\",\n   \"\
    datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\"\
    : {\n     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\n     },\n     \"noValue\": \"No\
    \ model was evaluated in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n     \
    \ \"lineWidth\": 2,\n      \"showPoints\": \"auto\"\n     }\n    },\n    \"overrides\": []\n   },\n   \"options\": {},\n\
    \   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"max by (source) (metisfl_model_metric{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\", metric=~\\\"$metric\\\"})\",\n     \"legendFormat\": \"{{source}}\",\n     \"instant\": false,\n  \
    \   \"range\": true,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n    \
    \  \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (source) (label_replace(metisfl_operator_federation_result_metric{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", metric=~\\\"$metric\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\")) unless max by (source) (metisfl_model_metric{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \", metric=~\\\"$metric\\\"})\",\n     \"legendFormat\": \"{{source}}, result\",\n     \"instant\": false,\n     \"range\"\
    : true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"repeat\": \"metric\",\n   \"repeatDirection\": \"h\",\n   \"maxPerRow\"\
    : 3,\n   \"gridPos\": {\n    \"x\": 0,\n    \"w\": 24,\n    \"h\": 7,\n    \"y\": 14\n   }\n  },\n  {\n   \"id\": 10,\n\
    \   \"type\": \"timeseries\",\n   \"title\": \"Duration of a round\",\n   \"description\": \"The time from first task\
    \ to commit: of rounds that have just ended, and the mean since the controller started. Not available if participants\
    \ are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\"\
    : {\n    \"defaults\": {\n     \"unit\": \"s\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\n     },\n   \
    \  \"noValue\": \"No controller has reported this in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\": 0\n     }\n    },\n\
    \    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum(rate(metisfl_round_seconds_sum{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval])) / (sum(rate(metisfl_round_seconds_count{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval])) > 0)\",\n     \"legendFormat\": \"just ended\",\n\
    \     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n\
    \     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    sum(metisfl_round_seconds_sum{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"}) / (sum(metisfl_round_seconds_count{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}) > 0)\",\n     \"legendFormat\": \"mean\",\n     \"instant\": false,\n\
    \     \"range\": true,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n  \
    \    \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_work_seconds{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"longest work in progress\",\n     \"instant\"\
    : false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 0,\n    \"w\"\
    : 8,\n    \"h\": 7,\n    \"y\": 21\n   }\n  },\n  {\n   \"id\": 11,\n   \"type\": \"timeseries\",\n   \"title\": \"Learners\"\
    ,\n   \"description\": \"Learners that the spec asks for, that are connected, that can take tasks, and that are in the\
    \ round.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\"\
    : {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\n     },\n\
    \     \"noValue\": \"No controller has reported this in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\": 0\n     },\n     \"\
    decimals\": 0\n    },\n    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"\
    A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\"\
    : \"max by (state) (metisfl_learners{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\"\
    : \"{{state}}\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\"\
    : {\n    \"x\": 8,\n    \"w\": 8,\n    \"h\": 7,\n    \"y\": 21\n   }\n  },\n  {\n   \"id\": 12,\n   \"type\": \"timeseries\"\
    ,\n   \"title\": \"Uploads\",\n   \"description\": \"The number of uploads since the controller started, including the\
    \ initial model. Not available if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n \
    \   \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\"\
    : {\n      \"mode\": \"palette-classic\"\n     },\n     \"noValue\": \"No controller has reported this in the chosen period\"\
    ,\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"\
    auto\",\n      \"axisSoftMin\": 0\n     },\n     \"decimals\": 0\n    },\n    \"overrides\": []\n   },\n   \"options\"\
    : {},\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (outcome) (metisfl_uploads_total{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"{{outcome}}\",\n     \"instant\": false,\n     \"range\"\
    : true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 16,\n    \"w\": 8,\n    \"h\": 7,\n \
    \   \"y\": 21\n   }\n  },\n  {\n   \"id\": 13,\n   \"type\": \"timeseries\",\n   \"title\": \"Total time in the controller\"\
    ,\n   \"description\": \"The time since the controller started. Aggregation includes the work while updates arrive. Not\
    \ available if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"s\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\
    \n     },\n     \"noValue\": \"No controller has reported this in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\": 0\n     }\n    },\n\
    \    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_aggregation_seconds_sum{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"aggregation\",\n     \"instant\": false,\n\
    \     \"range\": true,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n  \
    \    \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max(metisfl_commit_seconds_sum{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"})\",\n     \"legendFormat\": \"commit\",\n     \"instant\": false,\n\
    \     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 0,\n    \"w\": 8,\n  \
    \  \"h\": 7,\n    \"y\": 28\n   }\n  },\n  {\n   \"id\": 14,\n   \"type\": \"timeseries\",\n   \"title\": \"Network\"\
    ,\n   \"description\": \"The models that the controller sends and receives, after encoding and compression. Not available\
    \ if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n\
    \   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"Bps\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\
    \n     },\n     \"noValue\": \"No controller has reported this in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\": 0\n     }\n    },\n\
    \    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum by (direction) (rate(metisfl_transfer_bytes_total{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__rate_interval]))\",\n     \"legendFormat\": \"{{direction}}\",\n\
    \     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"\
    x\": 8,\n    \"w\": 8,\n    \"h\": 7,\n    \"y\": 28\n   }\n  },\n  {\n   \"id\": 15,\n   \"type\": \"timeseries\",\n\
    \   \"title\": \"Load of the event loops\",\n   \"description\": \"The share of a core that the controller's main process\
    \ and each transfer process use in their event loops. Near 100 %, a loop limits the rounds: set or raise spec.controller.transferProcesses.\
    \ Not available if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"percentunit\",\n     \"color\": {\n      \"mode\"\
    : \"palette-classic\"\n     },\n     \"noValue\": \"No controller has reported this in the chosen period\",\n     \"custom\"\
    : {\n      \"lineInterpolation\": \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\"\
    : 0\n     }\n    },\n    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"A\"\
    ,\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\":\
    \ \"sum by (process) (rate(metisfl_loop_cpu_seconds_total{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"\
    }[$__rate_interval]))\",\n     \"legendFormat\": \"{{process}}\",\n     \"instant\": false,\n     \"range\": true,\n \
    \    \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 16,\n    \"w\": 8,\n    \"h\": 7,\n    \"y\":\
    \ 28\n   }\n  }\n ]\n}\n"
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
    app.kubernetes.io/version: 0.12.0
    grafana_dashboard: '1'
data:
  metisfl-federations.json: "{\n \"uid\": \"metisfl-federations\",\n \"title\": \"MetisFL / All federations\",\n \"tags\"\
    : [\n  \"metisfl\"\n ],\n \"schemaVersion\": 39,\n \"editable\": true,\n \"graphTooltip\": 1,\n \"refresh\": \"30s\",\n\
    \ \"time\": {\n  \"from\": \"now-6h\",\n  \"to\": \"now\"\n },\n \"links\": [\n  {\n   \"title\": \"MetisFL\",\n   \"\
    type\": \"dashboards\",\n   \"tags\": [\n    \"metisfl\"\n   ],\n   \"asDropdown\": true,\n   \"includeVars\": true,\n\
    \   \"keepTime\": true\n  }\n ],\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\"\
    : \"Data source\",\n    \"type\": \"datasource\",\n    \"query\": \"prometheus\",\n    \"current\": {\n     \"text\":\
    \ \"default\",\n     \"value\": \"default\"\n    }\n   }\n  ]\n },\n \"panels\": [\n  {\n   \"id\": 1,\n   \"type\": \"\
    stat\",\n   \"title\": \"States\",\n   \"description\": \"The number of federations in each state.\",\n   \"datasource\"\
    : {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n\
    \     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"#33373f\"\n     },\n\
    \     \"noValue\": \"Unknown\",\n     \"mappings\": [\n      {\n       \"type\": \"value\",\n       \"options\": {\n \
    \       \"0\": {\n         \"text\": \"0\",\n         \"color\": \"#33373f\"\n        }\n       }\n      }\n     ]\n \
    \   },\n    \"overrides\": [\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Complete\"\
    \n      },\n      \"properties\": [\n       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"\
    fixed\",\n         \"fixedColor\": \"dark-blue\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n\
    \       \"id\": \"byName\",\n       \"options\": \"Suspended\"\n      },\n      \"properties\": [\n       {\n        \"\
    id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"#5f6570\"\n        }\n\
    \       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Running\"\
    \n      },\n      \"properties\": [\n       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"\
    fixed\",\n         \"fixedColor\": \"dark-green\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n\
    \       \"id\": \"byName\",\n       \"options\": \"Waiting\"\n      },\n      \"properties\": [\n       {\n        \"\
    id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"yellow\"\n        }\n\
    \       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Degraded\"\
    \n      },\n      \"properties\": [\n       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"\
    fixed\",\n         \"fixedColor\": \"dark-orange\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\":\
    \ {\n       \"id\": \"byName\",\n       \"options\": \"Stuck\"\n      },\n      \"properties\": [\n       {\n        \"\
    id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"dark-red\"\n       \
    \ }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Failed\"\
    \n      },\n      \"properties\": [\n       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"\
    fixed\",\n         \"fixedColor\": \"dark-red\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n\
    \       \"id\": \"byName\",\n       \"options\": \"Unknown\"\n      },\n      \"properties\": [\n       {\n        \"\
    id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"dark-purple\"\n    \
    \    }\n       }\n      ]\n     }\n    ]\n   },\n   \"options\": {\n    \"colorMode\": \"background_solid\",\n    \"graphMode\"\
    : \"none\",\n    \"textMode\": \"value_and_name\",\n    \"justifyMode\": \"center\",\n    \"orientation\": \"vertical\"\
    ,\n    \"wideLayout\": false,\n    \"reduceOptions\": {\n     \"calcs\": [\n      \"last\"\n     ]\n    },\n    \"text\"\
    : {\n     \"titleSize\": 14,\n     \"valueSize\": 26\n    }\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n\
    \     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 6) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Failed\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"\
    30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\":\
    \ \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 5) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Stuck\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"\
    30s\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\":\
    \ \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 4) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Degraded\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\":\
    \ \"30s\"\n    },\n    {\n     \"refId\": \"D\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 3) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Waiting\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"\
    30s\"\n    },\n    {\n     \"refId\": \"E\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\":\
    \ \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 2) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Running\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"\
    30s\"\n    },\n    {\n     \"refId\": \"F\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\":\
    \ \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 1) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Suspended\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\"\
    : \"30s\"\n    },\n    {\n     \"refId\": \"G\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 0) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Complete\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\":\
    \ \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 0,\n    \"w\": 17,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n \
    \ {\n   \"id\": 2,\n   \"type\": \"stat\",\n   \"title\": \"Operator\",\n   \"description\": \"If the operator has a problem,\
    \ the states of federations are missing or out of date.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"\
    uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\"\
    : {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"Unknown\",\n     \"mappings\"\
    : [\n      {\n       \"type\": \"value\",\n       \"options\": {\n        \"0\": {\n         \"text\": \"Active\",\n \
    \        \"color\": \"#5f6570\"\n        },\n        \"1\": {\n         \"text\": \"Problem\",\n         \"color\": \"\
    dark-red\"\n        }\n       }\n      }\n     ]\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n    \"colorMode\"\
    : \"background_solid\",\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\",\n    \"justifyMode\": \"\
    center\",\n    \"orientation\": \"horizontal\",\n    \"wideLayout\": false,\n    \"reduceOptions\": {\n     \"calcs\"\
    : [\n      \"last\"\n     ]\n    },\n    \"text\": {\n     \"titleSize\": 16,\n     \"valueSize\": 32\n    }\n   },\n\
    \   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"label_replace(absent(metisfl_operator_leader) or group(max by (namespace,\
    \ job) (metisfl_operator_leader) == 0), \\\"reason\\\", \\\"Prometheus finds no active operator\\\", \\\"\\\", \\\"(.*)\\\
    \") or on () label_replace(group(metisfl_operator_watch_lag_seconds > 0), \\\"reason\\\", \\\"The operator is behind the\
    \ API server\\\", \\\"\\\", \\\"(.*)\\\") or on () label_replace(topk(1, metisfl_operator_namespace_refused == 1), \\\"\
    reason\\\", \\\"No access to namespace $1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\") or on () label_replace(vector(0),\
    \ \\\"reason\\\", \\\"Up to date\\\", \\\"\\\", \\\"(.*)\\\")\",\n     \"legendFormat\": \"{{reason}}\",\n     \"instant\"\
    : true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 17,\n    \"w\"\
    : 7,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n  {\n   \"id\": 3,\n   \"type\": \"table\",\n   \"title\": \"Federations\"\
    ,\n   \"description\": \"Those that need attention come first. An \\u03b5 of the kind \\\"at least\\\" lacks earlier spending\
    \ that is unknown.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n  \
    \ \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n \
    \     \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"Prometheus knows no federation\",\n     \"custom\": {\n \
    \     \"minWidth\": 70\n     }\n    },\n    \"overrides\": [\n     {\n      \"matcher\": {\n       \"id\": \"byName\"\
    ,\n       \"options\": \"Namespace\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n    \
    \    \"value\": \"-\"\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"\
    options\": \"Federation\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\"\
    : \"-\"\n       },\n       {\n        \"id\": \"links\",\n        \"value\": [\n         {\n          \"title\": \"Open\"\
    ,\n          \"url\": \"/d/metisfl-federation?var-namespace=${__data.fields.Namespace}&var-federation=${__data.fields.Federation}&${datasource:queryparam}\"\
    \n         }\n        ]\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n      \
    \ \"options\": \"State\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\"\
    : \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 110\n       },\n       {\n       \
    \ \"id\": \"mappings\",\n        \"value\": [\n         {\n          \"type\": \"value\",\n          \"options\": {\n\
    \           \"0\": {\n            \"text\": \"Complete\",\n            \"color\": \"dark-blue\"\n           },\n     \
    \      \"1\": {\n            \"text\": \"Suspended\",\n            \"color\": \"#5f6570\"\n           },\n           \"\
    2\": {\n            \"text\": \"Running\",\n            \"color\": \"dark-green\"\n           },\n           \"3\": {\n\
    \            \"text\": \"Waiting\",\n            \"color\": \"yellow\"\n           },\n           \"4\": {\n         \
    \   \"text\": \"Degraded\",\n            \"color\": \"dark-orange\"\n           },\n           \"5\": {\n            \"\
    text\": \"Stuck\",\n            \"color\": \"dark-red\"\n           },\n           \"6\": {\n            \"text\": \"\
    Failed\",\n            \"color\": \"dark-red\"\n           },\n           \"7\": {\n            \"text\": \"Unknown\"\
    ,\n            \"color\": \"dark-purple\"\n           }\n          }\n         }\n        ]\n       },\n       {\n   \
    \     \"id\": \"custom.cellOptions\",\n        \"value\": {\n         \"type\": \"color-background\",\n         \"mode\"\
    : \"basic\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"\
    options\": \"Reason\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"\
    -\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 210\n       }\n      ]\n     },\n    \
    \ {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Progress\"\n      },\n      \"properties\"\
    : [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\"\
    ,\n        \"value\": 180\n       },\n       {\n        \"id\": \"unit\",\n        \"value\": \"percentunit\"\n      \
    \ },\n       {\n        \"id\": \"min\",\n        \"value\": 0\n       },\n       {\n        \"id\": \"max\",\n      \
    \  \"value\": 1\n       },\n       {\n        \"id\": \"decimals\",\n        \"value\": 0\n       },\n       {\n     \
    \   \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"blue\"\n     \
    \   }\n       },\n       {\n        \"id\": \"custom.cellOptions\",\n        \"value\": {\n         \"type\": \"gauge\"\
    ,\n         \"mode\": \"basic\",\n         \"valueDisplayMode\": \"text\"\n        }\n       }\n      ]\n     },\n   \
    \  {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Round\"\n      },\n      \"properties\"\
    : [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\"\
    ,\n        \"value\": 80\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n     \
    \  \"options\": \"Learners ready\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n      \
    \  \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 130\n       },\n     \
    \  {\n        \"id\": \"unit\",\n        \"value\": \"percentunit\"\n       },\n       {\n        \"id\": \"decimals\"\
    ,\n        \"value\": 0\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n      \
    \ \"options\": \"Warnings\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\"\
    : \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 90\n       }\n      ]\n     },\n \
    \    {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"\\u03b5\"\n      },\n      \"properties\"\
    : [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\"\
    ,\n        \"value\": 70\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n     \
    \  \"options\": \"Kind\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\"\
    : \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 80\n       }\n      ]\n     }\n  \
    \  ]\n   },\n   \"options\": {\n    \"cellHeight\": \"sm\"\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n\
    \     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\"\
    , federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on (namespace,\
    \ federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")\",\n     \"legendFormat\": \"State\",\n\
    \     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\",\n     \"format\": \"table\"\n    },\n  \
    \  {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"group by (namespace, federation) (label_replace(metisfl_operator_federation_condition{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\", condition=\\\"Complete\\\", status=\\\"True\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\")) or max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\", kind=\\\"committed\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\
    \"(.*)\\\")) / max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\", kind=\\\"limit\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\
    \"))\",\n     \"legendFormat\": \"Progress\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"\
    30s\",\n     \"format\": \"table\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"\
    prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_round{namespace!=\\\
    \"\\\", federation!=\\\"\\\"}) or max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\", kind=\\\"current\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"\
    (.*)\\\"))\",\n     \"legendFormat\": \"Round\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\":\
    \ \"30s\",\n     \"format\": \"table\"\n    },\n    {\n     \"refId\": \"D\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_learners{namespace!=\\\
    \"\\\", federation!=\\\"\\\", state=\\\"ready\\\"}) / (max by (namespace, federation) (metisfl_learners{namespace!=\\\"\
    \\\", federation!=\\\"\\\", state=\\\"desired\\\"}) > 0)\",\n     \"legendFormat\": \"Learners ready\",\n     \"instant\"\
    : true,\n     \"range\": false,\n     \"interval\": \"30s\",\n     \"format\": \"table\"\n    },\n    {\n     \"refId\"\
    : \"E\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"\
    expr\": \"count by (namespace, federation) (group by (namespace, federation, reason) (label_replace(metisfl_operator_federation_warning{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")))\",\n     \"\
    legendFormat\": \"Warnings\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\",\n     \"format\"\
    : \"table\"\n    },\n    {\n     \"refId\": \"F\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"\
    uid\": \"${datasource}\"\n     },\n     \"expr\": \"label_replace(max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace!=\\\
    \"\\\", federation!=\\\"\\\", kind=\\\"spent\\\"}) and on (namespace, federation) metisfl_privacy_incomplete{namespace!=\\\
    \"\\\", federation!=\\\"\\\"} == 1, \\\"kind\\\", \\\"at least\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation)\
    \ max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace!=\\\"\\\", federation!=\\\"\\\", kind=\\\"spent\\\
    \"}) or on (namespace, federation) max by (namespace, federation, kind) (label_replace(metisfl_operator_federation_epsilon{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\"))\",\n     \"\
    legendFormat\": \"\\u03b5\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\",\n     \"format\"\
    : \"table\"\n    }\n   ],\n   \"transformations\": [\n    {\n     \"id\": \"merge\",\n     \"options\": {}\n    },\n \
    \   {\n     \"id\": \"organize\",\n     \"options\": {\n      \"excludeByName\": {\n       \"Time\": true\n      },\n\
    \      \"indexByName\": {\n       \"namespace\": 0,\n       \"federation\": 1,\n       \"Value #A\": 2,\n       \"reason\"\
    : 3,\n       \"Value #B\": 4,\n       \"Value #C\": 5,\n       \"Value #D\": 6,\n       \"Value #E\": 7,\n       \"Value\
    \ #F\": 8,\n       \"kind\": 9\n      },\n      \"renameByName\": {\n       \"namespace\": \"Namespace\",\n       \"federation\"\
    : \"Federation\",\n       \"Value #A\": \"State\",\n       \"reason\": \"Reason\",\n       \"Value #B\": \"Progress\"\
    ,\n       \"Value #C\": \"Round\",\n       \"Value #D\": \"Learners ready\",\n       \"Value #E\": \"Warnings\",\n   \
    \    \"Value #F\": \"\\u03b5\",\n       \"kind\": \"Kind\"\n      }\n     }\n    },\n    {\n     \"id\": \"sortBy\",\n\
    \     \"options\": {\n      \"sort\": [\n       {\n        \"field\": \"Federation\",\n        \"desc\": false\n     \
    \  }\n      ]\n     }\n    },\n    {\n     \"id\": \"sortBy\",\n     \"options\": {\n      \"sort\": [\n       {\n   \
    \     \"field\": \"Namespace\",\n        \"desc\": false\n       }\n      ]\n     }\n    },\n    {\n     \"id\": \"sortBy\"\
    ,\n     \"options\": {\n      \"sort\": [\n       {\n        \"field\": \"State\",\n        \"desc\": true\n       }\n\
    \      ]\n     }\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 0,\n    \"w\": 24,\n    \"h\": 12,\n    \"y\": 4\n   }\n\
    \  },\n  {\n   \"id\": 4,\n   \"type\": \"timeseries\",\n   \"title\": \"Round\",\n   \"description\": \"The round in\
    \ progress, or the last committed one if none is open.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"\
    uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\"\
    : {\n      \"mode\": \"palette-classic\"\n     },\n     \"noValue\": \"No controller has reported this in the chosen period\"\
    ,\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"\
    auto\",\n      \"axisSoftMin\": 0\n     },\n     \"decimals\": 0\n    },\n    \"overrides\": []\n   },\n   \"options\"\
    : {},\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_round{namespace!=\\\"\
    \\\", federation!=\\\"\\\"}) or max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\", kind=\\\"current\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"\
    (.*)\\\"))\",\n     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n     \"instant\": false,\n     \"range\": true,\n\
    \     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 0,\n    \"w\": 12,\n    \"h\": 8,\n    \"y\"\
    : 16\n   }\n  },\n  {\n   \"id\": 5,\n   \"type\": \"timeseries\",\n   \"title\": \"Learners ready\",\n   \"description\"\
    : \"The learners that can take tasks, as a share of those in the spec.\",\n   \"datasource\": {\n    \"type\": \"prometheus\"\
    ,\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"percentunit\",\n\
    \     \"color\": {\n      \"mode\": \"palette-classic\"\n     },\n     \"noValue\": \"No controller has reported this\
    \ in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"lineWidth\": 2,\n\
    \      \"showPoints\": \"auto\",\n      \"axisSoftMin\": 0\n     }\n    },\n    \"overrides\": []\n   },\n   \"options\"\
    : {},\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n   \
    \   \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_learners{namespace!=\\\
    \"\\\", federation!=\\\"\\\", state=\\\"ready\\\"}) / (max by (namespace, federation) (metisfl_learners{namespace!=\\\"\
    \\\", federation!=\\\"\\\", state=\\\"desired\\\"}) > 0)\",\n     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n\
    \     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"\
    x\": 12,\n    \"w\": 12,\n    \"h\": 8,\n    \"y\": 16\n   }\n  },\n  {\n   \"id\": 6,\n   \"type\": \"timeseries\",\n\
    \   \"title\": \"Rejected updates\",\n   \"description\": \"The number of rejected uploads since the controller started.\
    \ Not available if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\
    \n     },\n     \"noValue\": \"No controller has reported this in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\": 0\n     },\n     \"\
    decimals\": 0\n    },\n    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"\
    A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\"\
    : \"max by (namespace, federation) (metisfl_uploads_total{outcome=\\\"rejected\\\"})\",\n     \"legendFormat\": \"{{namespace}}/{{federation}}\"\
    ,\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"\
    x\": 0,\n    \"w\": 8,\n    \"h\": 8,\n    \"y\": 24\n   }\n  },\n  {\n   \"id\": 7,\n   \"type\": \"timeseries\",\n \
    \  \"title\": \"Network\",\n   \"description\": \"The models that each controller sends and receives, in both directions\
    \ together. Not available if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"\
    uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"Bps\",\n     \"color\":\
    \ {\n      \"mode\": \"palette-classic\"\n     },\n     \"noValue\": \"No controller has reported this in the chosen period\"\
    ,\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"\
    auto\",\n      \"axisSoftMin\": 0\n     }\n    },\n    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\":\
    \ [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"sum by (namespace, federation) (rate(metisfl_transfer_bytes_total[$__rate_interval]))\",\n\
    \     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\"\
    : \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 8,\n    \"w\": 8,\n    \"h\": 8,\n    \"y\": 24\n   }\n  },\n \
    \ {\n   \"id\": 8,\n   \"type\": \"timeseries\",\n   \"title\": \"Model versions not yet in spec.output\",\n   \"description\"\
    : \"The committed versions that still have to be copied to their destination.\",\n   \"datasource\": {\n    \"type\":\
    \ \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"\
    none\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\n     },\n     \"noValue\": \"No controller has reported\
    \ this in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"lineWidth\":\
    \ 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\": 0\n     },\n     \"decimals\": 0\n    },\n    \"overrides\"\
    : []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\"\
    : \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (metisfl_output_pending)\"\
    ,\n     \"legendFormat\": \"{{namespace}}/{{federation}}\",\n     \"instant\": false,\n     \"range\": true,\n     \"\
    interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 16,\n    \"w\": 8,\n    \"h\": 8,\n    \"y\": 24\n  \
    \ }\n  }\n ]\n}\n"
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
    app.kubernetes.io/version: 0.12.0
    grafana_dashboard: '1'
data:
  metisfl-operator.json: "{\n \"uid\": \"metisfl-operator\",\n \"title\": \"MetisFL / Operator\",\n \"tags\": [\n  \"metisfl\"\
    \n ],\n \"schemaVersion\": 39,\n \"editable\": true,\n \"graphTooltip\": 1,\n \"refresh\": \"30s\",\n \"time\": {\n  \"\
    from\": \"now-6h\",\n  \"to\": \"now\"\n },\n \"links\": [\n  {\n   \"title\": \"MetisFL\",\n   \"type\": \"dashboards\"\
    ,\n   \"tags\": [\n    \"metisfl\"\n   ],\n   \"asDropdown\": true,\n   \"includeVars\": true,\n   \"keepTime\": true\n\
    \  }\n ],\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\": \"Data source\",\n \
    \   \"type\": \"datasource\",\n    \"query\": \"prometheus\",\n    \"current\": {\n     \"text\": \"default\",\n     \"\
    value\": \"default\"\n    }\n   }\n  ]\n },\n \"panels\": [\n  {\n   \"id\": 1,\n   \"type\": \"stat\",\n   \"title\"\
    : \"States\",\n   \"description\": \"The number of federations in each state.\",\n   \"datasource\": {\n    \"type\":\
    \ \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"\
    none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"#33373f\"\n     },\n     \"noValue\":\
    \ \"Unknown\",\n     \"mappings\": [\n      {\n       \"type\": \"value\",\n       \"options\": {\n        \"0\": {\n\
    \         \"text\": \"0\",\n         \"color\": \"#33373f\"\n        }\n       }\n      }\n     ]\n    },\n    \"overrides\"\
    : [\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Complete\"\n      },\n      \"properties\"\
    : [\n       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\"\
    : \"dark-blue\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n   \
    \    \"options\": \"Suspended\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"color\",\n        \"value\"\
    : {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"#5f6570\"\n        }\n       }\n      ]\n     },\n    \
    \ {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Running\"\n      },\n      \"properties\"\
    : [\n       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\"\
    : \"dark-green\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n  \
    \     \"options\": \"Waiting\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"color\",\n        \"value\"\
    : {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"yellow\"\n        }\n       }\n      ]\n     },\n     {\n\
    \      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Degraded\"\n      },\n      \"properties\": [\n\
    \       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"\
    dark-orange\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n     \
    \  \"options\": \"Stuck\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"color\",\n        \"value\"\
    : {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"dark-red\"\n        }\n       }\n      ]\n     },\n   \
    \  {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Failed\"\n      },\n      \"properties\"\
    : [\n       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"fixed\",\n         \"fixedColor\"\
    : \"dark-red\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n    \
    \   \"options\": \"Unknown\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"color\",\n        \"value\"\
    : {\n         \"mode\": \"fixed\",\n         \"fixedColor\": \"dark-purple\"\n        }\n       }\n      ]\n     }\n \
    \   ]\n   },\n   \"options\": {\n    \"colorMode\": \"background_solid\",\n    \"graphMode\": \"none\",\n    \"textMode\"\
    : \"value_and_name\",\n    \"justifyMode\": \"center\",\n    \"orientation\": \"vertical\",\n    \"wideLayout\": false,\n\
    \    \"reduceOptions\": {\n     \"calcs\": [\n      \"last\"\n     ]\n    },\n    \"text\": {\n     \"titleSize\": 14,\n\
    \     \"valueSize\": 26\n    }\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n    \
    \  \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation,\
    \ reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\"\\\"}, \\\"\
    namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace, federation)\
    \ label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\"\\\"}\
    \ > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation,\
    \ reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\"\\\"}, \\\"\
    namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation) label_replace(4\
    \ * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\
    \"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"reason\\\", \\\"The\
    \ loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by (namespace, federation)\
    \ (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"WaitingForSites\\\", \\\"\
    \\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 6) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Failed\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"\
    30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\":\
    \ \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 5) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Stuck\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"\
    30s\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\":\
    \ \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 4) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Degraded\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\":\
    \ \"30s\"\n    },\n    {\n     \"refId\": \"D\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 3) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Waiting\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"\
    30s\"\n    },\n    {\n     \"refId\": \"E\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\":\
    \ \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 2) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Running\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"\
    30s\"\n    },\n    {\n     \"refId\": \"F\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\":\
    \ \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 1) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Suspended\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\"\
    : \"30s\"\n    },\n    {\n     \"refId\": \"G\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"count((max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on\
    \ (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or on (namespace,\
    \ federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace!=\\\"\\\", federation!=\\\
    \"\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace,\
    \ federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\"\\\", federation!=\\\
    \"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) == 4 or on (namespace, federation)\
    \ label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\",\
    \ metric=\\\"loss\\\"} != metisfl_model_metric{namespace!=\\\"\\\", federation!=\\\"\\\", metric=\\\"loss\\\"}), \\\"\
    reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) label_replace(3 * group by\
    \ (namespace, federation) (metisfl_awaited_sites{namespace!=\\\"\\\", federation!=\\\"\\\"} > 0), \\\"reason\\\", \\\"\
    WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) or on (namespace,\
    \ federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace!=\\\"\\\", federation!=\\\"\\\
    \"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) == 0) or 0 * group(metisfl_operator_leader\
    \ == 1)\",\n     \"legendFormat\": \"Complete\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\":\
    \ \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 0,\n    \"w\": 17,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n \
    \ {\n   \"id\": 2,\n   \"type\": \"stat\",\n   \"title\": \"Operator\",\n   \"description\": \"If the operator has a problem,\
    \ the states of federations are missing or out of date.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"\
    uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\"\
    : {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"Unknown\",\n     \"mappings\"\
    : [\n      {\n       \"type\": \"value\",\n       \"options\": {\n        \"0\": {\n         \"text\": \"Active\",\n \
    \        \"color\": \"#5f6570\"\n        },\n        \"1\": {\n         \"text\": \"Problem\",\n         \"color\": \"\
    dark-red\"\n        }\n       }\n      }\n     ]\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n    \"colorMode\"\
    : \"background_solid\",\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\",\n    \"justifyMode\": \"\
    center\",\n    \"orientation\": \"horizontal\",\n    \"wideLayout\": false,\n    \"reduceOptions\": {\n     \"calcs\"\
    : [\n      \"last\"\n     ]\n    },\n    \"text\": {\n     \"titleSize\": 16,\n     \"valueSize\": 32\n    }\n   },\n\
    \   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"label_replace(absent(metisfl_operator_leader) or group(max by (namespace,\
    \ job) (metisfl_operator_leader) == 0), \\\"reason\\\", \\\"Prometheus finds no active operator\\\", \\\"\\\", \\\"(.*)\\\
    \") or on () label_replace(group(metisfl_operator_watch_lag_seconds > 0), \\\"reason\\\", \\\"The operator is behind the\
    \ API server\\\", \\\"\\\", \\\"(.*)\\\") or on () label_replace(topk(1, metisfl_operator_namespace_refused == 1), \\\"\
    reason\\\", \\\"No access to namespace $1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\") or on () label_replace(vector(0),\
    \ \\\"reason\\\", \\\"Up to date\\\", \\\"\\\", \\\"(.*)\\\")\",\n     \"legendFormat\": \"{{reason}}\",\n     \"instant\"\
    : true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 17,\n    \"w\"\
    : 7,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n  {\n   \"id\": 3,\n   \"type\": \"timeseries\",\n   \"title\": \"Federations\"\
    ,\n   \"description\": \"The number of federations by their conditions. Each counts once, however many replicas its operator\
    \ has.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\"\
    : {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\n     },\n\
    \     \"noValue\": \"Prometheus has found no operator in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\": 0\n     },\n     \"\
    decimals\": 0\n    },\n    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"\
    A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\"\
    : \"sum by (state) (max by (namespace, job, state) (metisfl_operator_federations))\",\n     \"legendFormat\": \"{{state}}\"\
    ,\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"\
    x\": 0,\n    \"w\": 12,\n    \"h\": 8,\n    \"y\": 4\n   }\n  },\n  {\n   \"id\": 4,\n   \"type\": \"timeseries\",\n \
    \  \"title\": \"Reconciliations\",\n   \"description\": \"Reconciliations per second. An invalid spec waits for an edit,\
    \ and an error is retried.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n \
    \  },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"ops\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\
    \n     },\n     \"noValue\": \"Prometheus has found no operator in the chosen period\",\n     \"custom\": {\n      \"\
    lineInterpolation\": \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\":\
    \ 0\n     }\n    },\n    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"A\"\
    ,\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\":\
    \ \"sum by (result) (rate(metisfl_operator_reconciles_total[$__rate_interval]))\",\n     \"legendFormat\": \"{{result}}\"\
    ,\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"\
    x\": 12,\n    \"w\": 12,\n    \"h\": 8,\n    \"y\": 4\n   }\n  },\n  {\n   \"id\": 5,\n   \"type\": \"timeseries\",\n\
    \   \"title\": \"Duration of a reconciliation\",\n   \"description\": \"The mean time that the operator needs to reconcile\
    \ one federation.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"\
    fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"s\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\n\
    \     },\n     \"noValue\": \"No reconciliation in the chosen period\",\n     \"custom\": {\n      \"lineInterpolation\"\
    : \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\",\n      \"axisSoftMin\": 0\n     }\n    },\n\
    \    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"sum(rate(metisfl_operator_reconcile_seconds_sum[$__rate_interval]))\
    \ / (sum(rate(metisfl_operator_reconcile_seconds_count[$__rate_interval])) > 0)\",\n     \"legendFormat\": \"mean\",\n\
    \     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"\
    x\": 0,\n    \"w\": 12,\n    \"h\": 8,\n    \"y\": 12\n   }\n  },\n  {\n   \"id\": 6,\n   \"type\": \"timeseries\",\n\
    \   \"title\": \"Watch behind the API server\",\n   \"description\": \"How long the operator has been missing changes.\
    \ At 180 seconds, its liveness probe restarts it.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\"\
    : \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"s\",\n     \"color\": {\n   \
    \   \"mode\": \"palette-classic\"\n     },\n     \"noValue\": \"Prometheus has found no operator in the chosen period\"\
    ,\n     \"custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"\
    auto\",\n      \"axisSoftMin\": 0\n     }\n    },\n    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\":\
    \ [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max(metisfl_operator_watch_lag_seconds)\",\n     \"legendFormat\": \"behind\",\n     \"instant\"\
    : false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 12,\n    \"w\"\
    : 12,\n    \"h\": 8,\n    \"y\": 12\n   }\n  }\n ]\n}\n"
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
    app.kubernetes.io/version: 0.12.0
    grafana_dashboard: '1'
data:
  metisfl-site.json: "{\n \"uid\": \"metisfl-site\",\n \"title\": \"MetisFL / Site\",\n \"tags\": [\n  \"metisfl\"\n ],\n\
    \ \"schemaVersion\": 39,\n \"editable\": true,\n \"graphTooltip\": 1,\n \"refresh\": \"30s\",\n \"time\": {\n  \"from\"\
    : \"now-6h\",\n  \"to\": \"now\"\n },\n \"links\": [\n  {\n   \"title\": \"MetisFL\",\n   \"type\": \"dashboards\",\n\
    \   \"tags\": [\n    \"metisfl\"\n   ],\n   \"asDropdown\": true,\n   \"includeVars\": true,\n   \"keepTime\": true\n\
    \  }\n ],\n \"templating\": {\n  \"list\": [\n   {\n    \"name\": \"datasource\",\n    \"label\": \"Data source\",\n \
    \   \"type\": \"datasource\",\n    \"query\": \"prometheus\",\n    \"current\": {\n     \"text\": \"default\",\n     \"\
    value\": \"default\"\n    }\n   },\n   {\n    \"name\": \"namespace\",\n    \"label\": \"Namespace\",\n    \"type\": \"\
    query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\"\
    : {\n     \"query\": \"query_result(group by (namespace) (label_replace(metisfl_operator_federation_health{federation_namespace!=\\\
    \"\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\") or last_over_time(metisfl_round{namespace!=\\\
    \"\\\", federation!=\\\"\\\"}[$__range])))\",\n     \"refId\": \"namespace\"\n    },\n    \"regex\": \"/=\\\"([^\\\"]+)\\\
    \"/\",\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n   {\n    \"name\": \"federation\",\n    \"label\": \"Federation\"\
    ,\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\n\
    \    },\n    \"query\": {\n     \"query\": \"query_result(group by (federation) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\
    \"$namespace\\\", federation!=\\\"\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\") or\
    \ last_over_time(metisfl_round{namespace=\\\"$namespace\\\", federation!=\\\"\\\"}[$__range])))\",\n     \"refId\": \"\
    federation\"\n    },\n    \"regex\": \"/=\\\"([^\\\"]+)\\\"/\",\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n   {\n \
    \   \"name\": \"learner\",\n    \"label\": \"Learner\",\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\"\
    : \"prometheus\",\n     \"uid\": \"${datasource}\"\n    },\n    \"query\": {\n     \"query\": \"query_result(group by\
    \ (learner) (last_over_time(metisfl_learner_metric{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"}[$__range])\
    \ or last_over_time(metisfl_work_stalled{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\"}[$__range]) or last_over_time(metisfl_learner_absent{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__range])))\",\n     \"refId\": \"learner\"\n    },\n    \"regex\"\
    : \"/=\\\"([^\\\"]+)\\\"/\",\n    \"refresh\": 2,\n    \"sort\": 1\n   },\n   {\n    \"name\": \"metric\",\n    \"label\"\
    : \"Metric\",\n    \"type\": \"query\",\n    \"datasource\": {\n     \"type\": \"prometheus\",\n     \"uid\": \"${datasource}\"\
    \n    },\n    \"query\": {\n     \"query\": \"query_result(group by (metric) (last_over_time(metisfl_learner_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}[$__range])))\",\n     \"refId\": \"metric\"\n    },\n    \"regex\":\
    \ \"/=\\\"([^\\\"]+)\\\"/\",\n    \"refresh\": 2,\n    \"sort\": 1,\n    \"multi\": true,\n    \"includeAll\": true,\n\
    \    \"current\": {\n     \"text\": \"All\",\n     \"value\": \"$__all\"\n    }\n   }\n  ]\n },\n \"panels\": [\n  {\n\
    \   \"id\": 1,\n   \"type\": \"stat\",\n   \"title\": \"State\",\n   \"description\": \"The federation's state and its\
    \ reason. `metisfl describe` has the details, and says what to do.\",\n   \"datasource\": {\n    \"type\": \"prometheus\"\
    ,\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"\
    color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"Unknown\",\n    \
    \ \"mappings\": [\n      {\n       \"type\": \"value\",\n       \"options\": {\n        \"0\": {\n         \"text\": \"\
    Complete\",\n         \"color\": \"dark-blue\"\n        },\n        \"1\": {\n         \"text\": \"Suspended\",\n    \
    \     \"color\": \"#5f6570\"\n        },\n        \"2\": {\n         \"text\": \"Running\",\n         \"color\": \"dark-green\"\
    \n        },\n        \"3\": {\n         \"text\": \"Waiting\",\n         \"color\": \"yellow\"\n        },\n        \"\
    4\": {\n         \"text\": \"Degraded\",\n         \"color\": \"dark-orange\"\n        },\n        \"5\": {\n        \
    \ \"text\": \"Stuck\",\n         \"color\": \"dark-red\"\n        },\n        \"6\": {\n         \"text\": \"Failed\"\
    ,\n         \"color\": \"dark-red\"\n        },\n        \"7\": {\n         \"text\": \"Unknown\",\n         \"color\"\
    : \"dark-purple\"\n        }\n       }\n      }\n     ]\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n   \
    \ \"colorMode\": \"background_solid\",\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\",\n    \"justifyMode\"\
    : \"center\",\n    \"orientation\": \"horizontal\",\n    \"wideLayout\": false,\n    \"reduceOptions\": {\n     \"calcs\"\
    : [\n      \"last\"\n     ]\n    },\n    \"text\": {\n     \"titleSize\": 16,\n     \"valueSize\": 32\n    }\n   },\n\
    \   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"7 * label_replace(group(metisfl_operator_watch_lag_seconds > 0), \\\"reason\\\
    \", \\\"The operator is behind the API server\\\", \\\"\\\", \\\"(.*)\\\") or on () topk(1, max by (namespace, federation,\
    \ reason) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) >= 5 or on (namespace, federation) max\
    \ by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) < 2 or\
    \ on (namespace, federation) label_replace(5 * group by (namespace, federation) (metisfl_work_stalled{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"} > 0), \\\"reason\\\", \\\"NoProgress\\\", \\\"\\\", \\\"(.*)\\\") or on (namespace,\
    \ federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\
    \")) == 4 or on (namespace, federation) label_replace(4 * group by (namespace, federation) (metisfl_model_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", metric=\\\"loss\\\"} != metisfl_model_metric{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\", metric=\\\"loss\\\"}), \\\"reason\\\", \\\"The loss is NaN\\\", \\\"\\\", \\\"(.*)\\\
    \") or on (namespace, federation) label_replace(3 * group by (namespace, federation) (metisfl_awaited_sites{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"} > 0), \\\"reason\\\", \\\"WaitingForSites\\\", \\\"\\\", \\\"(.*)\\\"\
    ) or on (namespace, federation) max by (namespace, federation, reason) (label_replace(metisfl_operator_federation_health{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\
    \")) or on (namespace, federation) label_replace(7 * group by (namespace, federation) (metisfl_round{namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\"}), \\\"reason\\\", \\\"No operator reports it\\\", \\\"\\\", \\\"(.*)\\\")) or on ()\
    \ label_replace(vector(7), \\\"reason\\\", \\\"Prometheus has no data of it\\\", \\\"\\\", \\\"(.*)\\\")\",\n     \"legendFormat\"\
    : \"{{reason}}\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\"\
    : {\n    \"x\": 0,\n    \"w\": 6,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n  {\n   \"id\": 2,\n   \"type\": \"bargauge\"\
    ,\n   \"title\": \"Progress\",\n   \"description\": \"The committed rounds as a share of maxRounds. A run may end earlier.\"\
    ,\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n\
    \    \"defaults\": {\n     \"unit\": \"percentunit\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\"\
    : \"blue\"\n     },\n     \"noValue\": \"-\",\n     \"min\": 0,\n     \"max\": 1,\n     \"decimals\": 0\n    },\n    \"\
    overrides\": []\n   },\n   \"options\": {\n    \"displayMode\": \"basic\",\n    \"orientation\": \"horizontal\",\n   \
    \ \"valueMode\": \"text\",\n    \"showUnfilled\": true,\n    \"reduceOptions\": {\n     \"calcs\": [\n      \"last\"\n\
    \     ]\n    },\n    \"text\": {\n     \"valueSize\": 32\n    }\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\"\
    ,\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\":\
    \ \"group by (namespace, federation) (label_replace(metisfl_operator_federation_condition{federation_namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\", condition=\\\"Complete\\\", status=\\\"True\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\
    \"federation_namespace\\\", \\\"(.*)\\\")) or max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"committed\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\")) / max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"limit\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"Progress\",\n     \"instant\": true,\n     \"range\": false,\n     \"\
    interval\": \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 6,\n    \"w\": 5,\n    \"h\": 4,\n    \"y\": 0\n   }\n\
    \  },\n  {\n   \"id\": 3,\n   \"type\": \"stat\",\n   \"title\": \"Rounds\",\n   \"description\": \"The round in progress\
    \ or the last one, maxRounds, and the round that made the run's result so far.\",\n   \"datasource\": {\n    \"type\"\
    : \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"\
    none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"\
    Unknown\",\n     \"mappings\": []\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n    \"colorMode\": \"none\"\
    ,\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\",\n    \"justifyMode\": \"center\",\n    \"orientation\"\
    : \"vertical\",\n    \"wideLayout\": false,\n    \"reduceOptions\": {\n     \"calcs\": [\n      \"last\"\n     ]\n   \
    \ },\n    \"text\": {\n     \"titleSize\": 14,\n     \"valueSize\": 26\n    }\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"max by (namespace, federation) (metisfl_round{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"}) or max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\"$namespace\\\
    \", federation=\\\"$federation\\\", kind=\\\"current\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\"\
    , \\\"(.*)\\\"))\",\n     \"legendFormat\": \"current\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\"\
    : \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"limit\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"limit\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\"\
    : \"30s\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\"\
    : \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"result\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"result\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\"\
    : \"30s\"\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 11,\n    \"w\": 5,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n \
    \ {\n   \"id\": 4,\n   \"type\": \"stat\",\n   \"title\": \"Learners ready\",\n   \"description\": \"The learners that\
    \ can take tasks, and the number that the spec asks for. Both are 0 after the end.\",\n   \"datasource\": {\n    \"type\"\
    : \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"\
    none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"\
    Unknown\",\n     \"mappings\": []\n    },\n    \"overrides\": []\n   },\n   \"options\": {\n    \"colorMode\": \"none\"\
    ,\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\",\n    \"justifyMode\": \"center\",\n    \"orientation\"\
    : \"vertical\",\n    \"wideLayout\": false,\n    \"reduceOptions\": {\n     \"calcs\": [\n      \"last\"\n     ]\n   \
    \ },\n    \"text\": {\n     \"titleSize\": 14,\n     \"valueSize\": 26\n    }\n   },\n   \"targets\": [\n    {\n     \"\
    refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n\
    \     \"expr\": \"max by (namespace, federation) (metisfl_learners{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \", state=\\\"ready\\\"}) or 0 * group by (namespace, federation) (label_replace(metisfl_operator_federation_condition{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", condition=\\\"ControllerAvailable\\\", status=\\\"False\\\"}, \\\"namespace\\\
    \", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"ready\",\n     \"instant\":\
    \ true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\"\
    : {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (namespace, federation)\
    \ (metisfl_learners{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\", state=\\\"desired\\\"})\",\n     \"\
    legendFormat\": \"desired\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ],\n\
    \   \"gridPos\": {\n    \"x\": 16,\n    \"w\": 4,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n  {\n   \"id\": 5,\n   \"\
    type\": \"stat\",\n   \"title\": \"Privacy budget \\u03b5\",\n   \"description\": \"The \\u03b5 of differential privacy,\
    \ as in the status. \\\"At least\\\" means that earlier spending is unknown.\",\n   \"datasource\": {\n    \"type\": \"\
    prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\"\
    ,\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"Unknown\"\
    ,\n     \"mappings\": [\n      {\n       \"type\": \"value\",\n       \"options\": {\n        \"-1\": {\n         \"text\"\
    : \"Not used\",\n         \"color\": \"text\"\n        }\n       }\n      }\n     ]\n    },\n    \"overrides\": []\n \
    \  },\n   \"options\": {\n    \"colorMode\": \"none\",\n    \"graphMode\": \"none\",\n    \"textMode\": \"value_and_name\"\
    ,\n    \"justifyMode\": \"center\",\n    \"orientation\": \"vertical\",\n    \"wideLayout\": false,\n    \"reduceOptions\"\
    : {\n     \"calcs\": [\n      \"last\"\n     ]\n    },\n    \"text\": {\n     \"titleSize\": 14,\n     \"valueSize\":\
    \ 26\n    }\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\"\
    ,\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"label_replace(max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"spent\\\"}) and on (namespace, federation) metisfl_privacy_incomplete{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"} == 1, \\\"kind\\\", \\\"at least\\\", \\\"\\\", \\\"(.*)\\\") or on\
    \ (namespace, federation) max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace=\\\"$namespace\\\",\
    \ federation=\\\"$federation\\\", kind=\\\"spent\\\"}) or on (namespace, federation) max by (namespace, federation, kind)\
    \ (label_replace(metisfl_operator_federation_epsilon{federation_namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\"))\",\n     \"legendFormat\": \"{{kind}}\"\
    ,\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"B\",\n\
    \     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    max(metisfl_privacy_epsilon{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"budget\\\"})\",\n \
    \    \"legendFormat\": \"budget\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    },\n\
    \    {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"-group(max by (namespace, federation) (metisfl_round{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\"}) or max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"current\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))) unless on () (label_replace(max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"spent\\\"}) and on (namespace, federation) metisfl_privacy_incomplete{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"} == 1, \\\"kind\\\", \\\"at least\\\", \\\"\\\", \\\"(.*)\\\") or on\
    \ (namespace, federation) max by (namespace, federation, kind) (metisfl_privacy_epsilon{namespace=\\\"$namespace\\\",\
    \ federation=\\\"$federation\\\", kind=\\\"spent\\\"}) or on (namespace, federation) max by (namespace, federation, kind)\
    \ (label_replace(metisfl_operator_federation_epsilon{federation_namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")))\",\n     \"legendFormat\": \"differential\
    \ privacy\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"gridPos\"\
    : {\n    \"x\": 20,\n    \"w\": 4,\n    \"h\": 4,\n    \"y\": 0\n   }\n  },\n  {\n   \"id\": 6,\n   \"type\": \"table\"\
    ,\n   \"title\": \"Metrics on this learner's data\",\n   \"description\": \"The latest evaluation on this learner's held-out\
    \ examples, which may be of an earlier version, and the range of all learners that share their metrics.\",\n   \"datasource\"\
    : {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n\
    \     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"fixed\",\n      \"fixedColor\": \"text\"\n     },\n  \
    \   \"noValue\": \"No learner has shared its metrics in the chosen period, or Prometheus lacks the metrics token\",\n\
    \     \"custom\": {\n      \"minWidth\": 70\n     }\n    },\n    \"overrides\": [\n     {\n      \"matcher\": {\n    \
    \   \"id\": \"byName\",\n       \"options\": \"Metric\"\n      },\n      \"properties\": [\n       {\n        \"id\":\
    \ \"noValue\",\n        \"value\": \"-\"\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"\
    byName\",\n       \"options\": \"Lowest\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n\
    \        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 110\n       },\n\
    \       {\n        \"id\": \"mappings\",\n        \"value\": [\n         {\n          \"type\": \"special\",\n       \
    \   \"options\": {\n           \"match\": \"nan\",\n           \"result\": {\n            \"text\": \"NaN\",\n       \
    \     \"color\": \"red\"\n           }\n          }\n         }\n        ]\n       },\n       {\n        \"id\": \"custom.cellOptions\"\
    ,\n        \"value\": {\n         \"type\": \"color-text\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\"\
    : {\n       \"id\": \"byName\",\n       \"options\": \"Highest\"\n      },\n      \"properties\": [\n       {\n      \
    \  \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"\
    value\": 110\n       },\n       {\n        \"id\": \"mappings\",\n        \"value\": [\n         {\n          \"type\"\
    : \"special\",\n          \"options\": {\n           \"match\": \"nan\",\n           \"result\": {\n            \"text\"\
    : \"NaN\",\n            \"color\": \"red\"\n           }\n          }\n         }\n        ]\n       },\n       {\n  \
    \      \"id\": \"custom.cellOptions\",\n        \"value\": {\n         \"type\": \"color-text\"\n        }\n       }\n\
    \      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"This learner\"\n  \
    \    },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n      \
    \ {\n        \"id\": \"custom.width\",\n        \"value\": 110\n       },\n       {\n        \"id\": \"mappings\",\n \
    \       \"value\": [\n         {\n          \"type\": \"special\",\n          \"options\": {\n           \"match\": \"\
    nan\",\n           \"result\": {\n            \"text\": \"NaN\",\n            \"color\": \"red\"\n           }\n     \
    \     }\n         }\n        ]\n       },\n       {\n        \"id\": \"custom.cellOptions\",\n        \"value\": {\n \
    \        \"type\": \"color-text\"\n        }\n       }\n      ]\n     }\n    ]\n   },\n   \"options\": {\n    \"cellHeight\"\
    : \"sm\"\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"datasource\": {\n      \"type\": \"prometheus\"\
    ,\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"min by (metric) (metisfl_learner_metric{namespace=\\\"\
    $namespace\\\", federation=\\\"$federation\\\"}) or (last_over_time((min by (metric) (metisfl_learner_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}))[$__range:30s]) and on () (group by (namespace, federation) (label_replace(metisfl_operator_federation_condition{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", condition=\\\"ControllerAvailable\\\", status=\\\"False\\\"}, \\\"namespace\\\
    \", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) and max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"result\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))))\",\n     \"legendFormat\": \"Lowest\",\n     \"instant\": true,\n     \"range\": false,\n     \"\
    interval\": \"30s\",\n     \"format\": \"table\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n    \
    \  \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (metric) (metisfl_learner_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}) or (last_over_time((max by (metric) (metisfl_learner_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}))[$__range:30s]) and on () (group by (namespace, federation) (label_replace(metisfl_operator_federation_condition{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", condition=\\\"ControllerAvailable\\\", status=\\\"False\\\"}, \\\"namespace\\\
    \", \\\"$1\\\", \\\"federation_namespace\\\", \\\"(.*)\\\")) and max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"result\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))))\",\n     \"legendFormat\": \"Highest\",\n     \"instant\": true,\n     \"range\": false,\n     \"\
    interval\": \"30s\",\n     \"format\": \"table\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n    \
    \  \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (metric) (metisfl_learner_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", learner=\\\"$learner\\\"}) or (last_over_time((max by (metric) (metisfl_learner_metric{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", learner=\\\"$learner\\\"}))[$__range:30s]) and on () (group by (namespace,\
    \ federation) (label_replace(metisfl_operator_federation_condition{federation_namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\", condition=\\\"ControllerAvailable\\\", status=\\\"False\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\")) and max by (namespace, federation) (label_replace(metisfl_operator_federation_rounds{federation_namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", kind=\\\"result\\\"}, \\\"namespace\\\", \\\"$1\\\", \\\"federation_namespace\\\
    \", \\\"(.*)\\\"))))\",\n     \"legendFormat\": \"This learner\",\n     \"instant\": true,\n     \"range\": false,\n \
    \    \"interval\": \"30s\",\n     \"format\": \"table\"\n    }\n   ],\n   \"transformations\": [\n    {\n     \"id\":\
    \ \"merge\",\n     \"options\": {}\n    },\n    {\n     \"id\": \"organize\",\n     \"options\": {\n      \"excludeByName\"\
    : {\n       \"Time\": true\n      },\n      \"indexByName\": {\n       \"metric\": 0,\n       \"Value #A\": 1,\n     \
    \  \"Value #B\": 2,\n       \"Value #C\": 3\n      },\n      \"renameByName\": {\n       \"metric\": \"Metric\",\n   \
    \    \"Value #A\": \"Lowest\",\n       \"Value #B\": \"Highest\",\n       \"Value #C\": \"This learner\"\n      }\n  \
    \   }\n    },\n    {\n     \"id\": \"sortBy\",\n     \"options\": {\n      \"sort\": [\n       {\n        \"field\": \"\
    Metric\",\n        \"desc\": false\n       }\n      ]\n     }\n    }\n   ],\n   \"gridPos\": {\n    \"x\": 0,\n    \"\
    w\": 12,\n    \"h\": 8,\n    \"y\": 4\n   }\n  },\n  {\n   \"id\": 7,\n   \"type\": \"table\",\n   \"title\": \"Current\
    \ work\",\n   \"description\": \"Absent learners, and work that has lasted a minute. A round with a quorum need not wait\
    \ for all. An absent learner has a time if the run waits for it. Its return, or a limit in spec.termination, ends that.\
    \ Not available if participants are secret.\",\n   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\
    \n   },\n   \"fieldConfig\": {\n    \"defaults\": {\n     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"fixed\"\
    ,\n      \"fixedColor\": \"text\"\n     },\n     \"noValue\": \"The learner is not reported as absent, or as busy for\
    \ over a minute\",\n     \"custom\": {\n      \"minWidth\": 70\n     }\n    },\n    \"overrides\": [\n     {\n      \"\
    matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Learner\"\n      },\n      \"properties\": [\n       {\n\
    \        \"id\": \"noValue\",\n        \"value\": \"-\"\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n  \
    \     \"id\": \"byName\",\n       \"options\": \"State\"\n      },\n      \"properties\": [\n       {\n        \"id\"\
    : \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 80\n\
    \       },\n       {\n        \"id\": \"mappings\",\n        \"value\": [\n         {\n          \"type\": \"value\",\n\
    \          \"options\": {\n           \"0\": {\n            \"text\": \"Working\",\n            \"color\": \"dark-green\"\
    \n           },\n           \"1\": {\n            \"text\": \"Absent\",\n            \"color\": \"dark-orange\"\n    \
    \       },\n           \"2\": {\n            \"text\": \"Stalled\",\n            \"color\": \"dark-red\"\n           }\n\
    \          }\n         }\n        ]\n       },\n       {\n        \"id\": \"custom.cellOptions\",\n        \"value\":\
    \ {\n         \"type\": \"color-background\",\n         \"mode\": \"basic\"\n        }\n       }\n      ]\n     },\n \
    \    {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Activity\"\n      },\n      \"properties\"\
    : [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n        \"id\": \"custom.width\"\
    ,\n        \"value\": 100\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n    \
    \   \"options\": \"Progress\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\"\
    : \"-\"\n       },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 110\n       },\n       {\n       \
    \ \"id\": \"unit\",\n        \"value\": \"percentunit\"\n       },\n       {\n        \"id\": \"min\",\n        \"value\"\
    : 0\n       },\n       {\n        \"id\": \"max\",\n        \"value\": 1\n       },\n       {\n        \"id\": \"decimals\"\
    ,\n        \"value\": 0\n       },\n       {\n        \"id\": \"color\",\n        \"value\": {\n         \"mode\": \"\
    fixed\",\n         \"fixedColor\": \"blue\"\n        }\n       },\n       {\n        \"id\": \"custom.cellOptions\",\n\
    \        \"value\": {\n         \"type\": \"gauge\",\n         \"mode\": \"basic\",\n         \"valueDisplayMode\": \"\
    text\"\n        }\n       }\n      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\"\
    : \"So far\"\n      },\n      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n  \
    \     },\n       {\n        \"id\": \"custom.width\",\n        \"value\": 90\n       },\n       {\n        \"id\": \"\
    unit\",\n        \"value\": \"s\"\n       },\n       {\n        \"id\": \"decimals\",\n        \"value\": 1\n       }\n\
    \      ]\n     },\n     {\n      \"matcher\": {\n       \"id\": \"byName\",\n       \"options\": \"Left\"\n      },\n\
    \      \"properties\": [\n       {\n        \"id\": \"noValue\",\n        \"value\": \"-\"\n       },\n       {\n    \
    \    \"id\": \"custom.width\",\n        \"value\": 90\n       },\n       {\n        \"id\": \"unit\",\n        \"value\"\
    : \"s\"\n       },\n       {\n        \"id\": \"decimals\",\n        \"value\": 1\n       }\n      ]\n     }\n    ]\n\
    \   },\n   \"options\": {\n    \"cellHeight\": \"sm\"\n   },\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n     \"\
    datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"2 * max\
    \ by (learner, activity) (metisfl_work_stalled{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\", learner=\\\
    \"$learner\\\"}) or on (learner) max by (learner, activity) (metisfl_learner_absent{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\", learner=\\\"$learner\\\"}) or group by (learner) (label_replace(group by (group) (metisfl_awaited_sites{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", learner=\\\"$learner\\\"} > 0) unless on (group) metisfl_learner_absent{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\"}, \\\"learner\\\", \\\"$1\\\", \\\"group\\\", \\\"(.*)\\\"))\",\n   \
    \  \"legendFormat\": \"State\",\n     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\",\n     \"\
    format\": \"table\"\n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n\
    \      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (learner, activity) (metisfl_work_progress_ratio{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", learner=\\\"$learner\\\"})\",\n     \"legendFormat\": \"Progress\",\n\
    \     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\",\n     \"format\": \"table\"\n    },\n  \
    \  {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max by (learner, activity) (metisfl_work_seconds{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\", learner=\\\"$learner\\\"}) or on (learner) max by (learner, activity) (metisfl_awaited_seconds{namespace=\\\
    \"$namespace\\\", federation=\\\"$federation\\\", learner=\\\"$learner\\\"})\",\n     \"legendFormat\": \"So far\",\n\
    \     \"instant\": true,\n     \"range\": false,\n     \"interval\": \"30s\",\n     \"format\": \"table\"\n    },\n  \
    \  {\n     \"refId\": \"D\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max by (learner, activity) (metisfl_work_remaining_seconds{namespace=\\\"$namespace\\\", federation=\\\
    \"$federation\\\", learner=\\\"$learner\\\"})\",\n     \"legendFormat\": \"Left\",\n     \"instant\": true,\n     \"range\"\
    : false,\n     \"interval\": \"30s\",\n     \"format\": \"table\"\n    }\n   ],\n   \"transformations\": [\n    {\n  \
    \   \"id\": \"merge\",\n     \"options\": {}\n    },\n    {\n     \"id\": \"organize\",\n     \"options\": {\n      \"\
    excludeByName\": {\n       \"Time\": true\n      },\n      \"indexByName\": {\n       \"learner\": 0,\n       \"Value\
    \ #A\": 1,\n       \"activity\": 2,\n       \"Value #B\": 3,\n       \"Value #C\": 4,\n       \"Value #D\": 5\n      },\n\
    \      \"renameByName\": {\n       \"learner\": \"Learner\",\n       \"Value #A\": \"State\",\n       \"activity\": \"\
    Activity\",\n       \"Value #B\": \"Progress\",\n       \"Value #C\": \"So far\",\n       \"Value #D\": \"Left\"\n   \
    \   }\n     }\n    },\n    {\n     \"id\": \"sortBy\",\n     \"options\": {\n      \"sort\": [\n       {\n        \"field\"\
    : \"Left\",\n        \"desc\": true\n       }\n      ]\n     }\n    },\n    {\n     \"id\": \"sortBy\",\n     \"options\"\
    : {\n      \"sort\": [\n       {\n        \"field\": \"State\",\n        \"desc\": true\n       }\n      ]\n     }\n \
    \   }\n   ],\n   \"gridPos\": {\n    \"x\": 12,\n    \"w\": 12,\n    \"h\": 8,\n    \"y\": 4\n   }\n  },\n  {\n   \"id\"\
    : 8,\n   \"type\": \"timeseries\",\n   \"title\": \"$metric\",\n   \"description\": \"The latest evaluation on this learner's\
    \ held-out examples, which may be of an earlier version, and the range of all learners that share their metrics.\",\n\
    \   \"datasource\": {\n    \"type\": \"prometheus\",\n    \"uid\": \"${datasource}\"\n   },\n   \"fieldConfig\": {\n \
    \   \"defaults\": {\n     \"unit\": \"none\",\n     \"color\": {\n      \"mode\": \"palette-classic\"\n     },\n     \"\
    noValue\": \"No learner has shared its metrics in the chosen period, or Prometheus lacks the metrics token\",\n     \"\
    custom\": {\n      \"lineInterpolation\": \"stepAfter\",\n      \"lineWidth\": 2,\n      \"showPoints\": \"auto\"\n  \
    \   }\n    },\n    \"overrides\": []\n   },\n   \"options\": {},\n   \"targets\": [\n    {\n     \"refId\": \"A\",\n \
    \    \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"\
    min by (metric) (metisfl_learner_metric{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\", metric=~\\\"$metric\\\
    \"})\",\n     \"legendFormat\": \"Lowest\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\
    \n    },\n    {\n     \"refId\": \"B\",\n     \"datasource\": {\n      \"type\": \"prometheus\",\n      \"uid\": \"${datasource}\"\
    \n     },\n     \"expr\": \"max by (metric) (metisfl_learner_metric{namespace=\\\"$namespace\\\", federation=\\\"$federation\\\
    \", metric=~\\\"$metric\\\"})\",\n     \"legendFormat\": \"Highest\",\n     \"instant\": false,\n     \"range\": true,\n\
    \     \"interval\": \"30s\"\n    },\n    {\n     \"refId\": \"C\",\n     \"datasource\": {\n      \"type\": \"prometheus\"\
    ,\n      \"uid\": \"${datasource}\"\n     },\n     \"expr\": \"max by (metric) (metisfl_learner_metric{namespace=\\\"\
    $namespace\\\", federation=\\\"$federation\\\", learner=\\\"$learner\\\", metric=~\\\"$metric\\\"})\",\n     \"legendFormat\"\
    : \"This learner\",\n     \"instant\": false,\n     \"range\": true,\n     \"interval\": \"30s\"\n    }\n   ],\n   \"\
    repeat\": \"metric\",\n   \"repeatDirection\": \"h\",\n   \"maxPerRow\": 3,\n   \"gridPos\": {\n    \"x\": 0,\n    \"\
    w\": 24,\n    \"h\": 7,\n    \"y\": 12\n   }\n  }\n ]\n}\n"
