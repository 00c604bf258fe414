{{- include "site.checkStanding" . }}
{{- include "site.keepPolicy" . }}
{{- include "site.keepLimits" . }}
{{- include "site.keepPersistence" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "site.name" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "site.labels" . | nindent 4 }}
  {{- include "site.annotations" (list $) }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "site.name" . | quote }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "site.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "site.podLabels" . | nindent 8 }}
      annotations:
        # Restarts the learners when the bundle or the policy changes.
        metisfl.dev/bundle: {{ .Values.bundle.content | sha256sum | trunc 16 | quote }}
        {{- with .Values.policy }}
        metisfl.dev/policy: {{ toJson . | sha256sum | trunc 16 | quote }}
        {{- end }}
        {{- if (.Values.site).name }}
        metisfl.dev/site: {{ toJson .Values.site | sha256sum | trunc 16 | quote }}
        {{- end }}
        {{- with merge dict (.Values.podAnnotations | default dict) (.Values.commonAnnotations | default dict) }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- with include "site.user" . }}
        runAsUser: {{ . }}
        runAsGroup: {{ . }}
        fsGroup: {{ . }}
        {{- end }}
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: learner
          image: {{ include "site.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if (.Values.site).name }}
          command: [python, -m, metisfl, site, serve]
          # The site's folder, also for the steward's commands in `kubectl exec`.
          workingDir: /var/lib/metisfl
          {{- else }}
          command: [python, -m, metisfl, join, /etc/metisfl/bundle/bundle.yaml]
          args:
            - --state-dir=/var/lib/metisfl/learner
            - --patience={{ .Values.patienceSeconds | int }}
            {{- if .Values.aggregator.enabled }}
            - --aggregate={{ .Values.aggregator.learners | int }}
            {{- end }}
            {{- if .Values.policy }}
            - --policy=/etc/metisfl/policy/policy.yaml
            {{- end }}
            {{- if .Values.modelKeySecret }}
            - --key=/etc/metisfl/model-key/key
            {{- end }}
            {{- if .Values.allowPlainUpdates }}
            - --allow-plain-updates
            {{- end }}
            {{- if .Values.fixedSeeds }}
            - --fixed-seeds
            {{- end }}
            {{- if .Values.shareErrors }}
            - --share-errors
            {{- end }}
            {{- if not .Values.shareMetrics }}
            - --no-report
            {{- end }}
            {{- if .Values.allowMetricDetails }}
            - --allow-metric-details
            {{- end }}
            {{- if not .Values.shareSums }}
            - --no-sums
            {{- end }}
            {{- with .Values.entrypoint }}
            - --entrypoint={{ . }}
            {{- end }}
            {{- range $key, $value := .Values.parameters }}
            - {{ printf "--parameters=%s=%s" $key $value | quote }}
            {{- end }}
          {{- end }}
          {{- if .Values.sourceConfigMap }}
          # `metisfl join` imports code from the working directory.
          workingDir: /etc/metisfl/source
          {{- end }}
          env:
            # Without TLS, the number at the end of the name identifies the learner. With TLS, its certificate does.
            - name: METISFL_POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Kubernetes would restart a pod that exits.
            - name: METISFL_PARK_AFTER_STOP
              value: "true"
            - name: METISFL_BUDGET_DIR
              value: /var/lib/metisfl/budgets
            - name: METISFL_TERMINATION_LOG
              value: /dev/termination-log
            - name: METISFL_LOG_FORMAT
              value: {{ .Values.logFormat | quote }}
            # Frameworks need both, and the image has neither for the pod's user ID.
            - name: HOME
              value: /tmp
            - name: USER
              value: metisfl
            {{- with .Values.proxy.https }}
            - name: https_proxy
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.proxy.exceptions }}
            - name: no_proxy
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          terminationMessagePath: /dev/termination-log
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            runAsNonRoot: true
            capabilities:
              drop: [ALL]
          resources: {{- include "site.resources" . | nindent 12 }}
          volumeMounts:
            - name: metisfl-state
              mountPath: /var/lib/metisfl
            {{- if (.Values.site).name }}
            - name: metisfl-site
              mountPath: /var/lib/metisfl/site.yaml
              subPath: site.yaml
              readOnly: true
            {{- else }}
            - name: metisfl-bundle
              mountPath: /etc/metisfl/bundle
              readOnly: true
            {{- end }}
            - name: metisfl-scratch
              mountPath: /tmp
            {{- if .Values.sourceConfigMap }}
            - name: metisfl-source
              mountPath: /etc/metisfl/source
              readOnly: true
            {{- end }}
            {{- if .Values.policy }}
            - name: metisfl-policy
              mountPath: /etc/metisfl/policy
              readOnly: true
            {{- end }}
            {{- if .Values.modelKeySecret }}
            - name: metisfl-model-key
              mountPath: /etc/metisfl/model-key
              readOnly: true
            {{- end }}
            {{- with .Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- if (.Values.site).name }}
        - name: metisfl-site
          configMap:
            name: {{ include "site.name" . }}-site
        {{- else }}
        - name: metisfl-bundle
          secret:
            secretName: {{ include "site.bundle" . | quote }}
        {{- end }}
        - name: metisfl-scratch
          emptyDir: {}
        {{- with .Values.sourceConfigMap }}
        - name: metisfl-source
          configMap:
            name: {{ . | quote }}
        {{- end }}
        {{- if .Values.policy }}
        - name: metisfl-policy
          configMap:
            name: {{ include "site.name" . }}-policy
        {{- end }}
        {{- with .Values.modelKeySecret }}
        - name: metisfl-model-key
          secret:
            secretName: {{ . | quote }}
        {{- end }}
        {{- with .Values.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.resourceClaims }}
      {{- /* Some older servers would drop the claims silently. */}}
      {{- if not ($.Capabilities.APIVersions.Has "resource.k8s.io/v1") }}
      {{- fail "resourceClaims needs the API resource.k8s.io/v1 of Kubernetes 1.34 or newer; remove it, and ask for GPUs in resources.limits" }}
      {{- end }}
      resourceClaims: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
  volumeClaimTemplates:
    - metadata: {{- include "site.claimMetadata" . | nindent 8 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClassName }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
