apiVersion: v2
name: milvus
description: For tests. A standalone Milvus with the names, labels, volumes and settings that Milvus's own chart gives it
version: 0.0.1
appVersion: "2.3.5"
