apiVersion: v2
name: pennon
description: Feature flags and A/B tests with built-in Raft replication
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.27.0-0"
