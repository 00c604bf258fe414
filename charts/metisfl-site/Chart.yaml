apiVersion: v2
name: metisfl-site
description: Learners of one site that take part in a federation of another cluster
type: application
version: 0.12.0
appVersion: "0.12.0"
kubeVersion: ">=1.20.0-0"
keywords: [federated-learning]
