{{- if .Values.backup.enabled }}
{{- $name := printf "%s-backup" (include "eyrie.name" .) }}
{{- $backup := .Values.backup }}
{{- $of := dict "root" . "component" "backup" }}
{{- $config := tpl $backup.config . }}
{{- $tlsSecret := include "eyrie.agentTlsSecret" . }}
{{- $milvus := $backup.milvusVolume | default dict }}
{{- $isStopped := or $backup.stopped (include "eyrie.isStoppedByHand" (dict "root" . "name" $name)) }}
{{- if not $backup.existingSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "eyrie.labels" $of | nindent 4 }}
type: Opaque
data:
  {{- range $key, $value := $backup.secrets }}
  {{ $key }}: {{ include "eyrie.text" $value | b64enc | quote }}
  {{- end }}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "eyrie.labels" $of | nindent 4 }}
data:
  eyrie.yaml: |
    {{- $config | trim | nindent 4 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "eyrie.labels" $of | nindent 4 }}
    eyrie/metrics: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "eyrie.selector" $of | nindent 4 }}
  ports:
    - {name: metrics, port: 9180}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "eyrie.labels" $of | nindent 4 }}
    {{- with $backup.milvusRelease }}
    eyrie.io/backup-of: {{ . | quote }}
    {{- end }}
  {{- if $backup.stopped }}
  annotations:
    eyrie/stopped: "true"
  {{- end }}
spec:
  serviceName: {{ $name }}
  # Only one agent writes to an archive.
  replicas: {{ if $isStopped }}0{{ else }}1{{ end }}
  # An agent that cannot become ready must not hold up the change that fixes it.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "eyrie.selector" $of | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "eyrie.podLabels" $of | nindent 8 }}
      annotations:
        # A change of the settings replaces the pod.
        checksum/config: {{ sha256sum $config }}
    spec:
      terminationGracePeriodSeconds: 90
      {{- with $backup.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- else }}
      automountServiceAccountToken: false
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "eyrie.podSecurity" 65532 | nindent 8 }}
      {{- if $milvus.claim }}
      # Most volumes can be mounted on only one node at a time.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ required "backup.milvusVolume.podLabels is missing" $milvus.podLabels | toJson }}
      {{- end }}
      {{- with $backup.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $backup.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: agent
          image: {{ include "eyrie.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [eyrie, agent, --config, /etc/eyrie/eyrie.yaml, --standby]
          env:
            {{- include "eyrie.env" (dict "defaults" "[{name: TMPDIR, value: /var/cache/eyrie}]" "given" $backup.env) | trim | nindent 12 }}
          ports:
            - {name: metrics, containerPort: 9180}
          # An unreachable source is no reason for a restart; an agent that does not respond is.
          livenessProbe:
            tcpSocket: {port: metrics}
            periodSeconds: 20
          # Not /healthz: during an alarm, the pod must stay in its Service for metrics.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 10
          resources:
            {{- toYaml $backup.resources | nindent 12 }}
          securityContext:
            {{- include "eyrie.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/eyrie, readOnly: true}
            - {name: secrets, mountPath: /etc/eyrie-secrets, readOnly: true}
            - {name: state, mountPath: /var/lib/eyrie}
            - {name: scratch, mountPath: /var/cache/eyrie}
            - {name: tmp, mountPath: /tmp}
            {{- if $milvus.claim }}
            - name: milvus
              mountPath: {{ required "backup.milvusVolume.mountPath is missing" $milvus.mountPath | quote }}
              subPath: {{ $milvus.subPath | default "" | quote }}
              readOnly: true
            {{- end }}
            {{- if $tlsSecret }}
            - {name: client-tls, mountPath: /etc/eyrie-tls/client, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: secrets
          secret: {secretName: {{ $backup.existingSecret | default $name }}, defaultMode: 0440}
        - name: scratch
          emptyDir: {sizeLimit: {{ $backup.scratchSize | quote }}}
        - name: tmp
          emptyDir: {}
        {{- with $milvus.claim }}
        # Without readOnly here, the kubelet would give Milvus's files to the agent's group.
        - name: milvus
          persistentVolumeClaim: {claimName: {{ . | quote }}, readOnly: true}
        {{- end }}
        {{- with $tlsSecret }}
        - name: client-tls
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        {{- include "eyrie.volumeClaim" $backup.persistence | nindent 8 }}
{{- end }}
