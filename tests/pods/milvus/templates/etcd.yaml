{{- if .Values.etcd.enabled }}
{{- $name := printf "%s-etcd" .Release.Name }}
{{- $domain := printf "%s-headless.%s.svc.cluster.local" $name .Release.Namespace }}
{{- $members := list }}
{{- range until (int .Values.etcd.replicaCount) }}
{{- $members = append $members (printf "%s-%d=http://%s-%d.%s:2380" $name . $name . $domain) }}
{{- end }}
{{- range list "" "-headless" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}{{ . }}
  labels: &labels {app.kubernetes.io/name: etcd, app.kubernetes.io/instance: {{ $.Release.Name }}}
spec:
  {{- if . }}
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  selector: *labels
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: &labels {app.kubernetes.io/name: etcd, app.kubernetes.io/instance: {{ .Release.Name }}}
spec:
  replicas: {{ .Values.etcd.replicaCount }}
  serviceName: {{ $name }}-headless
  podManagementPolicy: Parallel
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      securityContext: {fsGroup: 1001}
      containers:
        - name: etcd
          image: {{ .Values.etcd.image }}
          imagePullPolicy: IfNotPresent
          securityContext: {runAsNonRoot: true, runAsUser: 1001}
          env:
            - {name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ETCD_NAME, value: "$(MY_POD_NAME)"}
            - {name: ETCD_DATA_DIR, value: /bitnami/etcd/data}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "http://$(MY_POD_NAME).{{ $domain }}:2379"}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "http://0.0.0.0:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "http://$(MY_POD_NAME).{{ $domain }}:2380"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "http://0.0.0.0:2380"}
            - {name: ETCD_AUTO_COMPACTION_MODE, value: revision}
            - {name: ETCD_AUTO_COMPACTION_RETENTION, value: "1000"}
            - {name: ETCD_HEARTBEAT_INTERVAL, value: "500"}
            - {name: ETCD_ELECTION_TIMEOUT, value: "2500"}
            - {name: ETCD_INITIAL_CLUSTER_TOKEN, value: etcd-cluster-k8s}
            - {name: ETCD_INITIAL_CLUSTER_STATE, value: new}
            - {name: ETCD_INITIAL_CLUSTER, value: {{ join "," $members | quote }}}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
          readinessProbe:
            exec: {command: [/opt/bitnami/scripts/etcd/healthcheck.sh]}
            periodSeconds: 20
            timeoutSeconds: 10
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
{{- end }}
