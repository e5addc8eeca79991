apiVersion: v2
name: writ
description: A cluster of single-writer entities whose commands take effect once
version: 0.14.0
appVersion: 0.14.0
# The pods use the sleep action in their preStop hook.
kubeVersion: ">=1.30.0-0"
