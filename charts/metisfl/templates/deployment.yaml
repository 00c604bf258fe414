{{- include "metisfl.checkImage" . }}
{{- /* After `--reuse-values`, the values that the first installation did not have are missing. */}}
{{- $federations := .Values.federations | default dict }}
{{- $replicas := .Values.replicas | default 1 | int }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "metisfl.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "metisfl.labels" . | nindent 4 }}
  {{- include "metisfl.annotations" (list $) }}
spec:
  replicas: {{ $replicas }}
  strategy: {{- include "metisfl.strategy" . | nindent 4 }}
  selector:
    matchLabels: {{- include "metisfl.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "metisfl.podLabels" . | nindent 8 }}
      {{- with merge dict (.Values.podAnnotations | default dict) (.Values.commonAnnotations | default dict) }}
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
          image: {{ include "metisfl.image" (list . "operator") | quote }}
          imagePullPolicy: {{ .Values.images.pullPolicy }}
          command: [python, -m, metisfl_operator]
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
              value: {{ include "metisfl.image" (list . "controller") | quote }}
            - name: METISFL_LEARNER_IMAGE
              value: {{ include "metisfl.image" (list . "learner") | quote }}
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
            {{- with .Values.metrics.tokenSecret }}
            - name: METISFL_METRICS_TOKEN
              valueFrom:
                secretKeyRef: {name: {{ . | quote }}, key: token}
            {{- end }}
            - name: METISFL_LEASE
              value: {{ include "metisfl.name" . | quote }}
            - name: METISFL_UPGRADE
              value: {{ $federations.upgrade | default "OnRequest" | quote }}
            - name: METISFL_REQUIRE_QUEUE
              value: {{ $federations.requireQueue | default false | quote }}
            {{- if not (kindIs "invalid" $federations.ttlSecondsAfterFinished) }}
            - name: METISFL_TTL_SECONDS_AFTER_FINISHED
              value: {{ $federations.ttlSecondsAfterFinished | int64 | quote }}
            {{- end }}
            {{- $common := dict "labels" (.Values.commonLabels | default dict) "annotations" (.Values.commonAnnotations | default dict) }}
            - name: METISFL_METADATA
              value: {{ merge $common (pick $federations "inheritedLabels" "inheritedAnnotations") | toJson | quote }}
            {{- if include "metisfl.sharesPullSecrets" . }}
            - name: METISFL_PULL_SECRETS_DIR
              value: /etc/metisfl-pull-secrets
            {{- end }}
            {{- with .Values.networkPolicies }}
            {{- if .enabled }}
            {{- $rules := dict "httpFrom" (include "metisfl.httpFrom" $ | fromJsonArray) "controllerEgress" .controllerEgress "dnsPorts" .dnsPorts }}
            {{- if .restrictLearnerEgress }}
            {{- $_ := set $rules "learnerEgress" .learnerEgress }}
            {{- end }}
            {{- if .allowIsolatedLearners }}
            {{- $_ := set $rules "allowIsolatedLearners" true }}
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
          # Also fails when the watch is too far behind the API server, or the election or the resync has ended.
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
            {{- if include "metisfl.sharesPullSecrets" . }}
            - name: pull-secrets
              mountPath: /etc/metisfl-pull-secrets
              readOnly: true
            {{- end }}
      volumes:
        - name: scratch
          emptyDir: {}
        {{- if include "metisfl.sharesPullSecrets" . }}
        - name: pull-secrets
          projected:
            sources:
              {{- range $number, $secret := .Values.images.pullSecrets }}
              - secret:
                  name: {{ $secret.name | quote }}
                  # As with imagePullSecrets, a missing Secret does not keep the pod from starting.
                  optional: true
                  items: [{key: .dockerconfigjson, path: {{ printf "%02d.json" $number }}}]
              {{- end }}
        {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations: {{- include "metisfl.tolerations" . | nindent 8 }}
      {{- if .Values.affinity }}
      affinity: {{- toYaml .Values.affinity | nindent 8 }}
      {{- else if gt $replicas 1 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "metisfl.selector" . | nindent 20 }}
      {{- end }}
