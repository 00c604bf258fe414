apiVersion: v2
name: metisfl
description: The MetisFL operator, which runs federated learning on Kubernetes from one Federation object
type: application
version: 0.12.0
appVersion: 0.12.0
kubeVersion: ">=1.20.0-0"
keywords: [federated-learning, operator, machine-learning]
