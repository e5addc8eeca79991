# Adds TLS and tokens to the cluster of docker-compose.yml. README.md has the commands.
# Each container gets only its own secrets. The long syntax makes a missing directory an error.
x-public: &public {type: bind, source: ./writ-credentials/public, target: /credentials/public, read_only: true}
x-cluster: &cluster {type: bind, source: ./writ-credentials/cluster, target: /credentials/cluster, read_only: true}
x-own: &own {type: bind, target: /credentials/node, read_only: true}

x-environment: &environment
  WRIT_INSECURE: "false"
  WRIT_TLS_CA: /credentials/public/ca.crt
  WRIT_TLS_CERT: /credentials/node/tls.crt
  WRIT_TLS_KEY: /credentials/node/tls.key
  WRIT_GOSSIP_KEY_FILE: /credentials/cluster/gossip.key
  WRIT_TOKENS: /credentials/cluster/tokens.json
  WRIT_CA: /credentials/public/ca.crt # for "writ" in the container

x-worker: &worker
  env_file: writ-credentials/tokens/worker.env
  environment:
    WRIT_CA: /credentials/public/ca.crt
    WRIT_URL: https://n1:7401,https://n2:7401,https://n3:7401
  volumes: [*public]

services:
  n1:
    environment: *environment
    volumes: [*public, *cluster, {<<: *own, source: ./writ-credentials/nodes/n1}]
  n2:
    environment: *environment
    volumes: [*public, *cluster, {<<: *own, source: ./writ-credentials/nodes/n2}]
  n3:
    environment: *environment
    volumes: [*public, *cluster, {<<: *own, source: ./writ-credentials/nodes/n3}]
  worker1: *worker
  worker2: *worker
