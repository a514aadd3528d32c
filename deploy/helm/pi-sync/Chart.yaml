apiVersion: v2
name: pi-sync
description: Keeps a cluster's image pull secrets equal to those in Pi Secrets, and renews registry tokens
type: application
version: 0.17.0
appVersion: 0.17.0
kubeVersion: ">=1.27.0-0"
