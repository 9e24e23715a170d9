apiVersion: v2
name: tricord
description: A Tricord cluster, an observability backend for metrics, traces and logs
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.30.0-0"
