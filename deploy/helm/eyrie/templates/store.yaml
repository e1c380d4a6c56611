{{- if .Values.store.enabled }}
{{- $name := include "eyrie.name" . }}
{{- $store := .Values.store }}
{{- $members := int $store.members }}
{{- $of := dict "root" . "component" "store" }}
{{- if eq $members 0 }}
{{- fail "store.members is the size of the cluster, also while it is stopped. For zero replicas, set store.stopped=true" }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $running := include "eyrie.membersOf" . | int }}
{{- if and (ne $running 0) (ne $running $members) }}
{{- $change := printf "store.members is %d, and %s has %d members" $members $name $running }}
{{- if ne (include "eyrie.hasAutoMembership" .) "true" }}
{{- fail (printf "%s, which run without ETCD_AUTO_MEMBERSHIP. Upgrade with the same store.members first, and change it when all pods are ready" $change) }}
{{- else if le (mul $members 2) $running }}
{{- fail (printf "%s: the remaining members would not be a majority, and could not remove the others. See docs/clusters.md, Automatic membership" $change) }}
{{- end }}
{{- end }}
{{- end }}
{{- $checksArchive := include "eyrie.checksArchive" . }}
{{- $isStopped := or $store.stopped (include "eyrie.isStoppedByHand" (dict "root" . "name" $name)) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "eyrie.labels" $of | nindent 4 }}
    eyrie/metrics: "true"
spec:
  # Members must find each other before they are ready: they become ready together.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "eyrie.selector" $of | nindent 4 }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  labels:
    {{- include "eyrie.labels" $of | nindent 4 }}
spec:
  selector:
    {{- include "eyrie.selector" $of | nindent 4 }}
  ports:
    - {name: client, port: 2379}
{{- if gt $members 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels:
    {{- include "eyrie.labels" $of | nindent 4 }}
spec:
  # Keeps a majority of the members running while nodes are drained.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "eyrie.selector" $of | nindent 6 }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "eyrie.labels" $of | nindent 4 }}
  {{- if $store.stopped }}
  annotations:
    eyrie/stopped: "true"
  {{- end }}
spec:
  serviceName: {{ $name }}
  replicas: {{ if $isStopped }}0{{ else }}{{ $members }}{{ end }}
  # The first members need each other: started one at a time, they would wait forever.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels:
      {{- include "eyrie.selector" $of | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "eyrie.podLabels" $of | nindent 8 }}
    spec:
      terminationGracePeriodSeconds: 30
      {{- if and $checksArchive .Values.backup.serviceAccountName }}
      serviceAccountName: {{ .Values.backup.serviceAccountName }}
      {{- end }}
      automountServiceAccountToken: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "eyrie.podSecurity" 1000 | nindent 8 }}
      {{- if gt $members 1 }}
      affinity:
        podAntiAffinity:
          {{- if $store.separateNodes }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "eyrie.selector" $of | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "eyrie.selector" $of | nindent 20 }}
          {{- end }}
      {{- end }}
      {{- with $store.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $store.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: store
          image: {{ include "eyrie.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [etcd]
          env:
            {{- $repeat := include "eyrie.repeatsVariables" . }}
            {{- $given := deepCopy ($store.env | default dict) }}
            {{- if $checksArchive }}
            {{- range $variable, $value := omit (.Values.backup.env | default dict) "TMPDIR" }}
            {{- if not (hasKey $given $variable) }}{{ $_ := set $given $variable $value }}{{ end }}
            {{- end }}
            {{- end }}
            {{- include "eyrie.env" (dict "defaults" (include "eyrie.storeEnv" .) "given" $given "repeat" $repeat) | trim | nindent 12 }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # Liveness ignores quorum loss and alarms.
          livenessProbe:
            httpGet: {path: "/health?serializable=true&exclude=NOSPACE&exclude=CORRUPT", port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          startupProbe:
            httpGet: {path: "/health?serializable=true&exclude=NOSPACE&exclude=CORRUPT", port: metrics}
            periodSeconds: 5
            failureThreshold: 120
          # Not /health: with a full quota, clients must still read and delete.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml $store.resources | nindent 12 }}
          securityContext:
            {{- include "eyrie.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /etcd-data}
            # For `etcdctl snapshot save /tmp/FILE`.
            - {name: tmp, mountPath: /tmp}
            {{- if $checksArchive }}
            - {name: config, mountPath: /etc/eyrie, readOnly: true}
            - {name: secrets, mountPath: /etc/eyrie-secrets, readOnly: true}
            {{- end }}
            {{- if $store.tls.clientSecret }}
            - {name: client-tls, mountPath: /etc/eyrie-tls/client, readOnly: true}
            {{- end }}
            {{- if $store.tls.peerSecret }}
            - {name: peer-tls, mountPath: /etc/eyrie-tls/peer, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- if $checksArchive }}
        # Optional: a member with data starts without them.
        - name: config
          configMap: {name: {{ $name }}-backup, optional: true}
        - name: secrets
          secret: {secretName: {{ .Values.backup.existingSecret | default (printf "%s-backup" $name) }}, defaultMode: 0440, optional: true}
        {{- end }}
        {{- with $store.tls.clientSecret }}
        - name: client-tls
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- with $store.tls.peerSecret }}
        - name: peer-tls
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "eyrie.volumeClaim" $store.persistence | nindent 8 }}
{{- end }}
