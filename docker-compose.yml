# Three nodes on one machine. "docker-compose up" builds the image from source if it is
# missing; "make up" builds it with this machine's Go, and pulls nothing. Works
# with docker-compose 1.29 and with "docker compose". Clients: 127.0.0.1:7400,
# :7410 and :7420, and HTTP one port higher. Without tokens whoever reaches these
# ports may send commands, so they are published on loopback only.
x-node: &node
  image: ${WRIT_IMAGE:-writ:dev}
  restart: unless-stopped
  # An orderly stop finishes calls to sinks and hands leaderships over first; see "writ serve".
  stop_grace_period: 45s
  logging:
    driver: json-file
    options:
      max-size: 20m
      max-file: "3"

x-environment: &environment
  WRIT_CLUSTER: compose
  WRIT_DIR: /data
  WRIT_HTTP_API: "on"
  # For a throwaway cluster: it forms by itself, and listens in its containers without TLS or tokens.
  WRIT_INIT: "true"
  WRIT_INSECURE: "true"
  WRIT_INITIAL_NODES: n1,n2,n3
  WRIT_JOIN: n1:7402,n2:7402,n3:7402
  # Taken from the shell of "docker-compose up"; not set there: no encryption.
  WRIT_GOSSIP_KEY:
  # The same; not set: no web page may call.
  WRIT_HTTP_ORIGINS:

services:
  n1:
    <<: *node
    # The other nodes use the image that this one builds.
    build:
      context: .
      dockerfile: Dockerfile.source
      args:
        GO_IMAGE: ${WRIT_GO_IMAGE:-golang:1.27}
    hostname: n1
    environment:
      <<: *environment
      WRIT_ID: n1
    ports:
      - 127.0.0.1:7400:7400
      - 127.0.0.1:7401:7401
    volumes:
      - n1:/data
  n2:
    <<: *node
    hostname: n2
    environment:
      <<: *environment
      WRIT_ID: n2
    ports:
      - 127.0.0.1:7410:7400
      - 127.0.0.1:7411:7401
    volumes:
      - n2:/data
  n3:
    <<: *node
    hostname: n3
    environment:
      <<: *environment
      WRIT_ID: n3
    ports:
      - 127.0.0.1:7420:7400
      - 127.0.0.1:7421:7401
    volumes:
      - n3:/data
  # Started only by "make grow". It joins the cluster, which then splits and moves shards.
  n4:
    profiles: [grow]
    <<: *node
    hostname: n4
    environment:
      <<: *environment
      WRIT_ID: n4
    volumes:
      - n4:/data
  # Started only with "--profile mirror": a live copy of the states, for SQL. See docs/guides/mirror.md.
  mirror:
    profiles: [mirror]
    <<: *node
    command: [mirror]
    depends_on: [n1, postgres]
    environment:
      WRIT_ADDR: n1:7400,n2:7400,n3:7400
      WRIT_MIRROR_URL: postgres://mirror:mirror@postgres/mirror
      WRIT_MIRROR_HTTP: ":7430"
      # For the image's health check.
      WRIT_HTTP: 127.0.0.1:7430
    ports:
      - 127.0.0.1:7430:7430
  postgres:
    profiles: [mirror]
    # A newer major version cannot open an existing volume.
    image: ${WRIT_POSTGRES_IMAGE:-postgres:15}
    restart: unless-stopped
    environment:
      POSTGRES_USER: mirror
      POSTGRES_PASSWORD: mirror
    ports:
      - 127.0.0.1:7432:5432
    volumes:
      - postgres:/var/lib/postgresql/data

volumes:
  n1:
  n2:
  n3:
  n4:
  postgres:
