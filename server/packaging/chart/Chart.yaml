apiVersion: v2
name: corral
description: A coordination server that speaks the Apache ZooKeeper protocols. Takes the values and volumes of Bitnami's ZooKeeper chart.
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.21.0-0"
