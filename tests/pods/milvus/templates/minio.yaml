{{- $name := printf "%s-minio" .Release.Name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {app: minio, release: {{ .Release.Name }}}
stringData: {accesskey: minioadmin, secretkey: minioadmin}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {app: minio, release: {{ .Release.Name }}}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 500Gi}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: &labels {app: minio, release: {{ .Release.Name }}}
spec:
  selector: *labels
  ports:
    - {name: http, port: 9000}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: &labels {app: minio, release: {{ .Release.Name }}}
spec:
  strategy: {type: Recreate}
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000}
      containers:
        - name: minio
          image: minio/minio:test
          args: [server, /export, --certs-dir, /tmp/certs]
          env:
            - {name: MINIO_ROOT_USER, valueFrom: {secretKeyRef: {name: {{ $name }}, key: accesskey}}}
            - {name: MINIO_ROOT_PASSWORD, valueFrom: {secretKeyRef: {name: {{ $name }}, key: secretkey}}}
            - {name: MINIO_UPDATE, value: "off"}
            - {name: MINIO_BROWSER, value: "off"}
            - {name: HOME, value: /tmp}
          readinessProbe:
            tcpSocket: {port: 9000}
            periodSeconds: 5
          volumeMounts:
            - {name: export, mountPath: /export}
      volumes:
        - name: export
          persistentVolumeClaim: {claimName: {{ $name }}}
