{{- $release := .Release.Name }}
{{- $application := .Values.nameOverride | default "milvus" }}
{{- $name := printf "%s-%s" $release $application }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  default.yaml: |
    etcd:
      endpoints:
      {{- if .Values.etcd.enabled }}
      {{- range until (int .Values.etcd.replicaCount) }}
        - {{ $release }}-etcd-{{ . }}.{{ $release }}-etcd-headless.{{ $.Release.Namespace }}.svc.cluster.local:2379
      {{- end }}
      {{- else }}
        {{- toYaml .Values.externalEtcd.endpoints | nindent 8 }}
      {{- end }}
    metastore:
      type: etcd
    minio:
      address: {{ .Values.minio.address | default (printf "%s-minio" $release) }}
      port: 9000
      accessKeyID: minioadmin
      secretAccessKey: minioadmin
      useSSL: false
      bucketName: milvus-bucket
      rootPath: {{ .Values.minio.rootPath }}
      useIAM: false
      useVirtualHost: false
    mq:
      type: default
    # Milvus's chart writes this key twice, and the last counts.
    mq:
      type: rocksmq
    messageQueue: rocksmq
    rocksmq:
      path: /var/lib/milvus/rdb_data
    localStorage:
      path: /var/lib/milvus/data
    proxy: {port: 19530, internalPort: 19529}
    rootCoord: {port: 22125}
    queryCoord: {port: 19531}
    queryNode: {port: 21123}
    dataCoord: {port: 13333}
    dataNode: {port: 21124}
    indexNode: {port: 21121}
    log:
      level: warn
    common:
      storageType: {{ .Values.storageType }}
      # Shorter than Milvus's own, so that a restart takes seconds.
      session: {ttl: 15}
      security:
        authorizationEnabled: {{ .Values.login }}
  user.yaml: |
    # Nothing is overridden.
{{- if not .Values.statefulSet }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  annotations: {helm.sh/resource-policy: keep}
  labels: {app.kubernetes.io/name: {{ $application }}, app.kubernetes.io/instance: {{ $release }}}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 50Gi}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: &labels {app.kubernetes.io/name: {{ $application }}, app.kubernetes.io/instance: {{ $release }}, component: standalone}
spec:
  selector: *labels
  ports:
    - {name: milvus, port: 19530}
    - {name: metrics, port: 9091}
---
apiVersion: apps/v1
kind: {{ if .Values.statefulSet }}StatefulSet{{ else }}Deployment{{ end }}
metadata:
  name: {{ $name }}-standalone
  labels: &labels {app.kubernetes.io/name: {{ $application }}, app.kubernetes.io/instance: {{ $release }}, component: standalone}
spec:
  replicas: 1
  {{- if .Values.statefulSet }}
  serviceName: {{ $name }}
  volumeClaimTemplates:
    - metadata: {name: milvus-data-disk}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 50Gi}}}
  {{- else }}
  strategy: {type: Recreate}
  {{- end }}
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      # That of Milvus's operator: a month. And this release of Milvus does not end when it is asked to.
      terminationGracePeriodSeconds: 2592000
      containers:
        - name: standalone
          image: milvusdb/milvus:v2.3.5
          args: [milvus, run, standalone]
          ports:
            - {name: milvus, containerPort: 19530}
            - {name: metrics, containerPort: 9091}
          readinessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: milvus-config, mountPath: /milvus/configs/default.yaml, subPath: default.yaml, readOnly: true}
            - {name: milvus-config, mountPath: /milvus/configs/user.yaml, subPath: user.yaml, readOnly: true}
            # The build on PyPI ignores default.yaml.
            - {name: milvus-config, mountPath: /milvus/configs/milvus.yaml, subPath: default.yaml, readOnly: true}
            - {name: milvus-data-disk, mountPath: /var/lib/milvus}
      volumes:
        - name: milvus-config
          configMap: {name: {{ $name }}}
        {{- if not .Values.statefulSet }}
        - name: milvus-data-disk
          persistentVolumeClaim: {claimName: {{ $name }}}
        {{- end }}
