# Two workers, and three nodes on the ports of "dev". They ask for no token, so only loopback reaches them.
x-node: &node
  build: .
  restart: unless-stopped
  stop_grace_period: 45s
  environment:
    WRIT_CLUSTER: "PROJECT"
    WRIT_HTTP_API: "on"
    WRIT_HTTP_HOSTS: n1,n2,n3 # without tokens, a node answers only to the names that it knows
    WRIT_INIT: "true" # empty volumes form a cluster; in production, use "writ cluster init"
    WRIT_INSECURE: "true" # no TLS and no tokens
    WRIT_INITIAL_NODES: n1,n2,n3
    WRIT_JOIN: n1:7402,n2:7402,n3:7402

x-worker: &worker
  build: .
  entrypoint: /worker
  healthcheck: {disable: true} # the image's check is for nodes
  restart: unless-stopped
  stop_grace_period: 45s # sink functions finish first
  ports: ["127.0.0.1::8080"] # any free port
  environment:
    WRIT_READY_ADDR: ":8080"
    WRIT_URL: http://n1:7401,http://n2:7401,http://n3:7401

services:
  n1:
    <<: *node
    command: serve --id n1
    ports: ["127.0.0.1:7400:7400", "127.0.0.1:7401:7401"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    command: serve --id n2
    ports: ["127.0.0.1:7410:7400", "127.0.0.1:7411:7401"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    command: serve --id n3
    ports: ["127.0.0.1:7420:7400", "127.0.0.1:7421:7401"]
    volumes: ["n3:/data"]
  worker1: *worker
  worker2: *worker

volumes:
  n1:
  n2:
  n3:
