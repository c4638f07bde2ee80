apiVersion: v2
name: detcd
description: A consistent key-value store compatible with the etcd v3 API
type: application
version: 0.1.2
# The detcd release that this chart targets, and the default image tag.
appVersion: 0.1.2
# The first release with the policy/v1 and batch/v1 resources that the chart uses.
kubeVersion: ">=1.21.0-0"
