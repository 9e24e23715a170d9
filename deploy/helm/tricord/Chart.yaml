apiVersion: v2
name: tricord
description: A Tricord cluster, an observability backend for metrics, traces, logs and profiles
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
