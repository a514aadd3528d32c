apiVersion: v2
name: pi-secrets
description: A region of Pi Secrets and its gateways, from the values that `pi-region generate` writes
type: application
version: 0.17.0
appVersion: 0.17.0
kubeVersion: ">=1.27.0-0"
