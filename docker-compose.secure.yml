# Adds TLS and tokens to the cluster of docker-compose.yml. See docs/operate/security.md.
#
#	writ security init n1 n2 n3
#	docker-compose -f docker-compose.yml -f docker-compose.secure.yml up -d
#
# Each container mounts only its own secrets. The long syntax makes a missing directory an error.
x-public: &public {type: bind, source: ./writ-credentials/public, target: /credentials/public, read_only: true}
x-cluster: &cluster {type: bind, source: ./writ-credentials/cluster, target: /credentials/cluster, read_only: true}
x-own: &own {type: bind, target: /credentials/node, read_only: true}

x-environment: &environment
  WRIT_INSECURE: "false"
  WRIT_TLS_CA: /credentials/public/ca.crt
  WRIT_TLS_CERT: /credentials/node/tls.crt
  WRIT_TLS_KEY: /credentials/node/tls.key
  WRIT_GOSSIP_KEY: ""
  WRIT_GOSSIP_KEY_FILE: /credentials/cluster/gossip.key
  WRIT_TOKENS: /credentials/cluster/tokens.json
  # For "docker-compose exec n1 writ …".
  WRIT_CA: /credentials/public/ca.crt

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
  # It needs "writ security init n4" first.
  n4:
    environment: *environment
    volumes: [*public, *cluster, {<<: *own, source: ./writ-credentials/nodes/n4}]
  mirror:
    env_file: writ-credentials/tokens/reader.env
    environment:
      WRIT_CA: /credentials/public/ca.crt
    volumes: [*public]
