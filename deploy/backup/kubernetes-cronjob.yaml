# Without the agent: each run archives what happened since the last run. Objects that Milvus deleted in between are missing, and
# `eyrie backup list` says so. To keep every point in time, use the agent (kubernetes-agent.yaml) instead. Do not run both.
# Create the Secret as described in kubernetes-agent.yaml.
apiVersion: v1
kind: ConfigMap
metadata:
  name: eyrie-backup
data:
  eyrie.yaml: |
    source:
      endpoints: [http://etcd-0.etcd:2379, http://etcd-1.etcd:2379, http://etcd-2.etcd:2379]
      temp-dir: /var/cache/eyrie
    milvus:
      bucket:
        url: s3://milvus-bucket
        endpoint: http://minio:9000
        access-key: !file /etc/eyrie-secrets/milvus-access-key
        secret-key: !file /etc/eyrie-secrets/milvus-secret-key
      root-path: files
    archive:
      url: s3://backups/milvus
      region: eu-central-1
      access-key: !file /etc/eyrie-secrets/archive-access-key
      secret-key: !file /etc/eyrie-secrets/archive-secret-key
    # The public key of `eyrie backup keygen`. The backup needs it, or else `allow-unencrypted: true`.
    # recipients: [age1...]
    # Keeps every point in time for 7 days, and snapshots for up to 90 days. Without this section, nothing expires.
    retention: {tail: 7d}
    state: /var/lib/eyrie
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: eyrie-backup-state
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
# A full snapshot, all history since the last run, and all objects that it needs
apiVersion: batch/v1
kind: CronJob
metadata:
  name: eyrie-backup-take
spec:
  schedule: "0 */6 * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            # A new volume belongs to root: this group may write to it.
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: eyrie
              imagePullPolicy: IfNotPresent
              command: [eyrie, backup, take, --config, /etc/eyrie/eyrie.yaml, --output, json]
              env:
                - {name: TMPDIR, value: /var/cache/eyrie}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: config, mountPath: /etc/eyrie, readOnly: true}
                - {name: secrets, mountPath: /etc/eyrie-secrets, readOnly: true}
                - {name: scratch, mountPath: /var/cache/eyrie}
                - {name: tmp, mountPath: /tmp}
                - {name: state, mountPath: /var/lib/eyrie}
          volumes:
            - name: config
              configMap: {name: eyrie-backup}
            # Readable only by the group in fsGroup.
            - name: secrets
              secret: {secretName: eyrie-backup, defaultMode: 0440}
            - name: scratch
              emptyDir: {}
            - name: tmp
              emptyDir: {}
            # Holds the pin, which identifies the newest known record of the archive.
            - name: state
              persistentVolumeClaim: {claimName: eyrie-backup-state}
---
# Verification: the job fails if the archive is damaged
apiVersion: batch/v1
kind: CronJob
metadata:
  name: eyrie-backup-verify
spec:
  schedule: "40 2 * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            # A new volume belongs to root: this group may write to it.
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: eyrie
              imagePullPolicy: IfNotPresent
              command: [eyrie, backup, verify, --config, /etc/eyrie/eyrie.yaml, --sample, 5%, --output, json]
              env:
                - {name: TMPDIR, value: /var/cache/eyrie}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: config, mountPath: /etc/eyrie, readOnly: true}
                - {name: secrets, mountPath: /etc/eyrie-secrets, readOnly: true}
                - {name: scratch, mountPath: /var/cache/eyrie}
                - {name: tmp, mountPath: /tmp}
                - {name: state, mountPath: /var/lib/eyrie}
          volumes:
            - name: config
              configMap: {name: eyrie-backup}
            # Readable only by the group in fsGroup.
            - name: secrets
              secret: {secretName: eyrie-backup, defaultMode: 0440}
            - name: scratch
              emptyDir: {}
            - name: tmp
              emptyDir: {}
            # Holds the pin, which identifies the newest known record of the archive.
            - name: state
              persistentVolumeClaim: {claimName: eyrie-backup-state}
---
# Retention
apiVersion: batch/v1
kind: CronJob
metadata:
  name: eyrie-backup-expire
spec:
  schedule: "50 3 * * *"
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            # A new volume belongs to root: this group may write to it.
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: eyrie
              imagePullPolicy: IfNotPresent
              command: [eyrie, backup, expire, --config, /etc/eyrie/eyrie.yaml, --output, json]
              env:
                - {name: TMPDIR, value: /var/cache/eyrie}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: config, mountPath: /etc/eyrie, readOnly: true}
                - {name: secrets, mountPath: /etc/eyrie-secrets, readOnly: true}
                - {name: scratch, mountPath: /var/cache/eyrie}
                - {name: tmp, mountPath: /tmp}
                - {name: state, mountPath: /var/lib/eyrie}
          volumes:
            - name: config
              configMap: {name: eyrie-backup}
            # Readable only by the group in fsGroup.
            - name: secrets
              secret: {secretName: eyrie-backup, defaultMode: 0440}
            - name: scratch
              emptyDir: {}
            - name: tmp
              emptyDir: {}
            # Holds the pin, which identifies the newest known record of the archive.
            - name: state
              persistentVolumeClaim: {claimName: eyrie-backup-state}
