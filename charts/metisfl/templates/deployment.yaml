apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "metisfl.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "metisfl.labels" . | nindent 4 }}
spec:
  # Never two operators at a time, not even during an upgrade: both would do the same work.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels: {{- include "metisfl.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "metisfl.podLabels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "metisfl.serviceAccount" . | quote }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      {{- with .Values.images.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- with include "metisfl.user" . }}
        runAsUser: {{ . }}
        runAsGroup: {{ . }}
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: {{ .Values.images.operator | quote }}
          imagePullPolicy: {{ .Values.images.pullPolicy }}
          command: [kopf, run, --module=metisfl_operator.main, --standalone]
          args:
            {{- /* glibc resolves * to all addresses, of IPv4 and of IPv6. kopf would bind :: for IPv6 only. */}}
            - --liveness=http://*:8081/healthz
            - --log-format={{ ternary "json" "full" (eq .Values.logFormat "json") }}
            {{- range .Values.namespaces }}
            - --namespace={{ . }}
            {{- else }}
            - --all-namespaces
            {{- end }}
          env:
            # kopf needs a user name, and the image has none for this user ID.
            - name: USER
              value: metisfl
            - name: METISFL_CONTROLLER_IMAGE
              value: {{ .Values.images.controller | quote }}
            - name: METISFL_LEARNER_IMAGE
              value: {{ .Values.images.learner | quote }}
            - name: METISFL_IMAGE_PULL_POLICY
              value: {{ .Values.images.pullPolicy | quote }}
            - name: METISFL_LOG_FORMAT
              value: {{ .Values.logFormat | quote }}
            - name: METISFL_RUN_AS_USER
              value: {{ include "metisfl.user" . | quote }}
            - name: METISFL_NAMESPACES
              value: {{ join "," .Values.namespaces | quote }}
            - name: METISFL_METRICS_PORT
              value: {{ .Values.metrics.port | int | quote }}
            {{- with .Values.networkPolicies }}
            {{- if .enabled }}
            {{- $rules := dict "httpFrom" (include "metisfl.httpFrom" $ | fromJsonArray) "controllerEgress" .controllerEgress "dnsPorts" .dnsPorts }}
            {{- if .restrictLearnerEgress }}
            {{- $_ := set $rules "learnerEgress" .learnerEgress }}
            {{- end }}
            - name: METISFL_NETWORK_POLICIES
              value: {{ toJson $rules | quote }}
            {{- end }}
            {{- end }}
          ports:
            {{- with .Values.metrics.port }}
            - name: metrics
              containerPort: {{ . | int }}
              protocol: TCP
            {{- end }}
            - name: health
              containerPort: 8081
              protocol: TCP
          # Also fails when the watch is too far behind the API server.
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
              drop: [ALL]
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: scratch
              mountPath: /tmp
      volumes:
        - name: scratch
          emptyDir: {}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
