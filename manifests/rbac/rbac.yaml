# Generated from charts/metisfl by hack/manifests; edit the chart.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: metisfl
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: metisfl-leader
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
rules:
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - create
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  resourceNames:
  - metisfl
  verbs:
  - get
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: metisfl-leader
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: metisfl-leader
subjects:
- kind: ServiceAccount
  name: metisfl
  namespace: metisfl-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: metisfl
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
rules:
- apiGroups:
  - metisfl.dev
  resources:
  - federations
  verbs:
  - get
  - list
  - watch
  - patch
  - create
  - delete
- apiGroups:
  - metisfl.dev
  resources:
  - federations/status
  verbs:
  - get
  - patch
- apiGroups:
  - metisfl.dev
  resources:
  - federations/finalizers
  verbs:
  - update
- apiGroups:
  - apps
  resources:
  - statefulsets
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - services
  - configmaps
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - secrets
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - cert-manager.io
  resources:
  - certificates
  verbs:
  - get
  - list
  - create
  - patch
  - delete
- apiGroups:
  - networking.k8s.io
  resources:
  - networkpolicies
  - ingresses
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - gateway.networking.k8s.io
  resources:
  - tlsroutes
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - policy
  resources:
  - poddisruptionbudgets
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - persistentvolumeclaims
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - pods
  verbs:
  - get
  - list
  - watch
  - delete
- apiGroups:
  - ''
  resources:
  - pods/log
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - events
  verbs:
  - get
  - list
  - create
  - patch
- apiGroups:
  - kueue.x-k8s.io
  resources:
  - workloads
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - kueue.x-k8s.io
  resources:
  - workloads/status
  verbs:
  - patch
- apiGroups:
  - kueue.x-k8s.io
  resources:
  - resourceflavors
  - workloadpriorityclasses
  verbs:
  - get
- apiGroups:
  - scheduling.k8s.io
  resources:
  - priorityclasses
  verbs:
  - get
  - list
- apiGroups:
  - ''
  resources:
  - namespaces
  verbs:
  - list
  - watch
- apiGroups:
  - apiextensions.k8s.io
  resources:
  - customresourcedefinitions
  verbs:
  - list
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: metisfl
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: metisfl
subjects:
- kind: ServiceAccount
  name: metisfl
  namespace: metisfl-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: metisfl-federations-view
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
    rbac.authorization.k8s.io/aggregate-to-view: 'true'
rules:
- apiGroups:
  - metisfl.dev
  resources:
  - federations
  - federations/status
  verbs:
  - get
  - list
  - watch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: metisfl-federations-edit
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
    rbac.authorization.k8s.io/aggregate-to-edit: 'true'
    rbac.authorization.k8s.io/aggregate-to-admin: 'true'
rules:
- apiGroups:
  - metisfl.dev
  resources:
  - federations
  verbs:
  - create
  - update
  - patch
  - delete
  - deletecollection
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: metisfl-client
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
rules:
- apiGroups:
  - metisfl.dev
  resources:
  - federations
  verbs:
  - get
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - configmaps
  verbs:
  - get
  - create
  - patch
  - delete
- apiGroups:
  - ''
  resources:
  - secrets
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - pods/portforward
  verbs:
  - get
  - create
- apiGroups:
  - ''
  resources:
  - services/proxy
  - pods/log
  verbs:
  - get
- apiGroups:
  - ''
  resources:
  - pods
  - events
  verbs:
  - get
  - list
- apiGroups:
  - networking.k8s.io
  resources:
  - networkpolicies
  verbs:
  - list
