apiVersion: v2
name: eyrie
description: A store that replaces etcd, as one member or as a cluster, and a backup agent that keeps a Milvus recoverable
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.25.0-0"
keywords: [etcd, milvus, backup]
