# Generated from charts/metisfl by hack/manifests; edit the chart.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: metisfl
  namespace: metisfl-system
  labels:
    app.kubernetes.io/name: metisfl-operator
    app.kubernetes.io/instance: metisfl
    app.kubernetes.io/part-of: metisfl
    app.kubernetes.io/component: operator
    app.kubernetes.io/version: 0.12.0
spec:
  replicas: 1
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: metisfl-operator
      app.kubernetes.io/instance: metisfl
  template:
    metadata:
      labels:
        app.kubernetes.io/name: metisfl-operator
        app.kubernetes.io/instance: metisfl
        app.kubernetes.io/part-of: metisfl
        app.kubernetes.io/component: operator
        app.kubernetes.io/version: 0.12.0
    spec:
      serviceAccountName: metisfl
      automountServiceAccountToken: true
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
      - name: operator
        image: localhost/metisfl-operator:dev
        imagePullPolicy: IfNotPresent
        command:
        - python
        - -m
        - metisfl_operator
        args:
        - --liveness=http://*:8081/healthz
        - --log-format=json
        - --all-namespaces
        env:
        - name: USER
          value: metisfl
        - name: METISFL_CONTROLLER_IMAGE
          value: localhost/metisfl-controller:dev
        - name: METISFL_LEARNER_IMAGE
          value: localhost/metisfl-learner:dev
        - name: METISFL_IMAGE_PULL_POLICY
          value: IfNotPresent
        - name: METISFL_LOG_FORMAT
          value: json
        - name: METISFL_RUN_AS_USER
          value: '10001'
        - name: METISFL_NAMESPACES
          value: ''
        - name: METISFL_METRICS_PORT
          value: '8082'
        - name: METISFL_LEASE
          value: metisfl
        - name: METISFL_UPGRADE
          value: OnRequest
        - name: METISFL_REQUIRE_QUEUE
          value: 'false'
        - name: METISFL_METADATA
          value: '{"annotations":{},"inheritedAnnotations":[],"inheritedLabels":[],"labels":{}}'
        - name: METISFL_NETWORK_POLICIES
          value: '{"controllerEgress":[],"dnsPorts":[53],"httpFrom":[{"namespaceSelector":{"matchLabels":{"kubernetes.io/metadata.name":"monitoring"}},"podSelector":{"matchLabels":{"app.kubernetes.io/name":"prometheus"}}}]}'
        ports:
        - name: metrics
          containerPort: 8082
          protocol: TCP
        - name: health
          containerPort: 8081
          protocol: TCP
        livenessProbe:
          httpGet:
            path: /healthz
            port: health
          initialDelaySeconds: 10
          periodSeconds: 20
          timeoutSeconds: 10
          failureThreshold: 3
        readinessProbe:
          httpGet:
            path: /healthz
            port: health
          periodSeconds: 5
          timeoutSeconds: 10
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 50m
            memory: 128Mi
        volumeMounts:
        - name: scratch
          mountPath: /tmp
      volumes:
      - name: scratch
        emptyDir: {}
      tolerations:
      - effect: NoExecute
        key: node.kubernetes.io/unreachable
        operator: Exists
        tolerationSeconds: 15
      - effect: NoExecute
        key: node.kubernetes.io/not-ready
        operator: Exists
        tolerationSeconds: 15
