apiVersion: v2
name: flotilla
description: A sharded, strongly consistent key-value store for Redis clients
type: application
version: 0.1.5
appVersion: 0.1.5
kubeVersion: ">=1.27.0-0"
