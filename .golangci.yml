# Correctness rules, and the law of the layers (docs/architecture.md): change
# the law here and there in one step.
version: "2"
run:
  timeout: 10m
linters:
  default: none
  enable: # alphabetical
    - containedctx
    - depguard
    - errcheck
    - errname
    - errorlint
    - exhaustive
    - forbidigo
    - gochecknoglobals
    - gochecknoinits
    - godot
    - govet
    - ineffassign
    - misspell
    - modernize
    - nolintlint
    - revive
    - sloglint
    - staticcheck
    - thelper
    - unconvert
    - unparam
    - unused
    - usetesting
  settings:
    depguard:
      rules:
        # --- layers: what each package may import -------------------------------------------
        entity:
          list-mode: strict
          files: ["**/actors/entity/*.go", "!$test"]
          allow: [$gostd, google.golang.org/protobuf]
          deny: [{pkg: net, desc: vocabulary only}]
        sink:
          list-mode: strict
          files: ["**/actors/sink/*.go", "!$test"]
          allow: [$gostd, writ/actors/entity$, writ/connectors$, writ/internal/, writ/proto/, google.golang.org/protobuf]
        sharding:
          list-mode: strict
          files: ["**/sharding/*.go", "!$test"]
          allow: [$gostd, writ/actors/entity$, github.com/cespare/xxhash/v2]
          deny: [{pkg: net, desc: placement is arithmetic}, {pkg: math/rand, desc: nodes must agree}]
        persistence:
          list-mode: strict
          files: ["**/persistence/*.go", "!$test"]
          allow:
            - $gostd
            - writ/actors/entity$
            - writ/internal/
            - writ/sharding$
            - writ/proto/writ/record/v1$
            - github.com/bits-and-blooms/bloom/v3
            - github.com/cespare/xxhash/v2
            - github.com/tidwall/btree
            - go.etcd.io/bbolt
            - google.golang.org/protobuf
          deny: [{pkg: net, desc: a store never talks to the network}, {pkg: math/rand, desc: replicas must agree}]
        consensus:
          list-mode: strict
          files: ["**/persistence/consensus/*.go", "!$test"]
          allow: [$gostd, writ/internal/mutant$, writ/sharding$, github.com/hashicorp/go-msgpack, go.etcd.io/raft, google.golang.org/protobuf]
          deny: [{pkg: net, desc: the core is pure}, {pkg: os, desc: the core is pure}, {pkg: sync, desc: the core is pure}, {pkg: time, desc: the core is pure}]
        membership:
          list-mode: lax
          files: ["**/sharding/membership/*.go", "!$test"]
          deny:
            - {pkg: writ/persistence, desc: gossip decides nothing durable}
            - {pkg: writ/sharding/cluster, desc: upward import}
            - {pkg: writ/actors$, desc: upward import}
            - {pkg: writ/internal/api/gateway, desc: upward import}
            - {pkg: writ/actors/client, desc: upward import}
            - {pkg: writ/actors/account, desc: upward import}
        cluster:
          list-mode: strict
          files: ["**/sharding/cluster/*.go", "!$test"]
          allow:
            - $gostd
            - writ/actors/entity$
            - writ/internal/
            - writ/sharding$
            - writ/proto/writ/node/v1$
            - google.golang.org/protobuf
            - github.com/gofrs/flock
          deny: [{pkg: net/http, desc: cmd/node brings the network}]
        replica:
          list-mode: lax
          files: ["**/persistence/replica/*.go", "!$test"]
          deny:
            - {pkg: writ/sharding/membership, desc: cmd/node joins the two}
            - {pkg: writ/sharding/cluster, desc: cmd/node joins the two}
            - {pkg: writ/actors$, desc: declare an interface here}
            - {pkg: writ/internal/api/gateway, desc: upward import}
            - {pkg: writ/actors/client, desc: upward import}
            - {pkg: writ/actors/account, desc: upward import}
        actors:
          list-mode: lax
          files: ["**/actors/*.go", "!$test"]
          deny:
            - {pkg: writ/persistence, desc: declare an interface here}
            - {pkg: writ/sharding/membership, desc: declare an interface here}
            - {pkg: writ/sharding/cluster, desc: declare an interface here}
            - {pkg: writ/internal/api/gateway, desc: upward import}
            - {pkg: writ/actors/client, desc: upward import}
            - {pkg: writ/actors/account, desc: upward import}
        gateway:
          list-mode: lax
          files: ["**/internal/api/gateway/*.go", "!$test"]
          deny:
            - {pkg: writ/persistence, desc: the gateway knows no storage}
            - {pkg: writ/sharding/membership, desc: the gateway knows no gossip}
            - {pkg: writ/sharding/cluster, desc: the gateway knows no placement}
            - {pkg: writ/actors$, desc: declare an interface here}
            - {pkg: writ/actors/client, desc: upward import}
            - {pkg: writ/actors/account, desc: upward import}
        restore:
          list-mode: strict
          files: ["**/internal/backup/restore/*.go", "!$test"]
          allow: [$gostd, writ/actors/entity$, writ/internal/, writ/persistence, writ/proto/, writ/sharding$, writ/sharding/cluster$, google.golang.org/protobuf]
        beside-the-node:
          list-mode: lax
          files: ["**/internal/verify/*.go", "**/internal/backup/*.go", "**/internal/platform/disk/*.go", "**/internal/api/query/*.go", "**/internal/crashloop/*.go", "**/internal/admin/guarantee/*.go", "**/internal/admin/server/*.go", "**/internal/admin/auditlog/*.go", "!$test"]
          deny:
            - {pkg: writ/sharding/membership, desc: declare an interface here}
            - {pkg: writ/sharding/cluster, desc: declare an interface here}
            - {pkg: writ/internal/api/gateway, desc: cmd/node brings the network}
        keys:
          list-mode: strict
          files: ["**/internal/security/keys/*.go", "!$test"]
          allow: [$gostd, writ/internal/api/gateway$, writ/internal/security/tlsnet$, writ/proto/, github.com/prometheus/client_golang]
        client:
          list-mode: strict
          files: ["**/actors/client/*.go", "!$test"]
          allow:
            - $gostd
            - writ/actors/entity$
            - writ/internal/api/dial$
            - writ/internal/api/mux$
            - writ/sharding$
            - writ/proto/writ/v1$
            - github.com/cenkalti/backoff/v5
            - google.golang.org/genproto/googleapis/rpc
            - google.golang.org/grpc
            - google.golang.org/protobuf
        console-is-a-client:
          list-mode: strict
          files: ["**/internal/admin/console/*.go", "**/internal/admin/client/*.go", "!$test"]
          allow: [$gostd, writ/actors/entity$, writ/internal/api/gateway$, writ/actors/sink$, writ/internal/admin/client$, writ/internal/userjson$, writ/proto/, google.golang.org/grpc, google.golang.org/protobuf]
        account:
          list-mode: strict
          files: ["**/actors/account/*.go", "!$test"]
          allow: [$gostd, writ/actors/entity$, writ/proto/writ/account/v1$]
          deny: [{pkg: net, desc: a handler does no I/O}, {pkg: os, desc: a handler does no I/O}]
        connectors:
          list-mode: lax
          files: ["**/connectors/**", "!$test"]
          deny:
            - {pkg: writ/actors, desc: a connector knows nothing of the cluster}
            - {pkg: writ/persistence, desc: a connector knows nothing of the cluster}
            - {pkg: writ/sharding, desc: a connector knows nothing of the cluster}
        chaos:
          list-mode: lax
          # test/chaos/alarm is a node with one kind more, not a test.
          files: ["**/test/chaos/**/*.go", "**/test/chaos/*.go", "!**/test/chaos/alarm/*.go", "**/test/check/*.go"]
          deny:
            - {pkg: writ/actors$, desc: chaos tests stay outside the process}
            - {pkg: writ/actors/entity, desc: chaos tests stay outside the process}
            - {pkg: writ/internal/api/gateway, desc: chaos tests stay outside the process}
            - {pkg: writ/actors/account, desc: chaos tests stay outside the process}
            - {pkg: writ/sharding, desc: chaos tests stay outside the process}
            - {pkg: writ/persistence, desc: chaos tests stay outside the process}
        # --- one heavy dependency, one importer --------------------------------------------
        raft-in-consensus:
          list-mode: lax
          files: [$all, "!**/persistence/consensus/*.go"]
          deny: [{pkg: go.etcd.io/raft, desc: only persistence/consensus}]
        pebble-in-replica:
          list-mode: lax
          files: [$all, "!**/persistence/replica/*.go"]
          deny: [{pkg: github.com/cockroachdb/pebble, desc: only persistence/replica}]
        bbolt-in-persistence:
          list-mode: lax
          # A test of cmd/node/node spoils files on purpose.
          files: [$all, "!**/persistence/*.go", "!**/cmd/node/node/*_test.go"]
          deny: [{pkg: go.etcd.io/bbolt, desc: only persistence}]
        memberlist-in-membership:
          list-mode: lax
          files: [$all, "!**/sharding/membership/*.go"]
          deny: [{pkg: github.com/hashicorp/memberlist, desc: only sharding/membership}]
        protoactor-in-actors:
          list-mode: lax
          files: [$all, "!**/actors/*.go"]
          deny: [{pkg: github.com/asynkron/protoactor-go, desc: only actors}]
        kafka-in-its-connector:
          list-mode: lax
          files: [$all, "!$test", "!**/connectors/kafka/*.go", "!**/test/**"]
          deny: [{pkg: github.com/twmb/franz-go, desc: only connectors/kafka}]
        postgres-in-its-connector:
          list-mode: lax
          files: [$all, "!$test", "!**/connectors/postgres/*.go", "!**/test/**"]
          deny: [{pkg: github.com/jackc/pgx, desc: only connectors/postgres}]
        nats-in-its-connector:
          list-mode: lax
          files: [$all, "!$test", "!**/connectors/nats/*.go", "!**/test/**"]
          deny: [{pkg: github.com/nats-io, desc: only connectors/nats}]
        opentelemetry-in-node:
          list-mode: lax
          files: [$all, "!**/cmd/node/node/*.go"]
          deny: [{pkg: go.opentelemetry.io, desc: "only cmd/node/node; others use internal/trace"}]
        age-in-backup:
          list-mode: lax
          files: [$all, "!**/internal/backup/*.go"]
          deny: [{pkg: filippo.io/age, desc: only internal/backup}, {pkg: github.com/robfig/cron, desc: only internal/backup}]
        grpc-at-the-edge:
          list-mode: lax
          files: [$all, "!**/internal/api/gateway/*.go", "!**/actors/client/*.go", "!**/internal/admin/console/*.go", "!**/internal/admin/client/*.go", "!**/actors/entitytest/*.go", "!**/cmd/node/nodetest/*.go", "!**/internal/api/mux/*.go", "!**/internal/backup/*.go", "!**/cmd/node/cli/*.go", "!**/cmd/node/node/*.go", "!**/proto/**", "!**/test/chaos/*.go", "!**/test/chaos/**/*.go", "!**/test/check/*.go"]
          deny: [{pkg: google.golang.org/grpc, desc: "only internal/api/gateway, actors/client and cmd/node"}]
        nobody:
          list-mode: lax
          files: [$all, "!**/cmd/node/*.go", "!**/cmd/node/cli/*.go", "!**/cmd/node/node/*_test.go", "!**/test/chaos/alarm/*.go", "!**/examples/piggybank/*.go", "!**/examples/checkout/*.go", "!**/examples/shop/*.go", "!**/cmd/node/nodetest/*.go"]
          deny:
            - {pkg: writ/cmd, desc: cmd is the top layer}
            - {pkg: github.com/stretchr/testify, desc: use the standard library and go-cmp}
    errcheck:
      exclude-functions:
        - (*writ/actors/entity.Error).With
        - (*writ/actors/entity.Error).Retry
        - (io.ReadCloser).Close
    exhaustive:
      default-signifies-exhaustive: false
      # Enumerations of others are handled by a default.
      ignore-types: ['^google\.golang\.org/']
    forbidigo:
      analyze-types: true
      forbid:
        - {pattern: '^time\.Sleep$', msg: "wait on an event, or use testing/synctest"}
        - {pattern: '^time\.(Now|Since|Until)$', msg: "state machine must not read the clock"}
        - {pattern: '^(math/rand|math/rand/v2|rand)\..*$', msg: "state machine must not be random"}
        - {pattern: '^fmt\.Print.*$', msg: "log through slog"}
    nolintlint: {require-explanation: true, require-specific: true}
    revive:
      rules:
        - {name: package-comments}
        - {name: exported}
        - {name: var-naming}
        - {name: context-as-argument}
        - {name: error-strings}
        - {name: receiver-naming}
    sloglint: {attr-only: true, no-global: all}
  exclusions:
    generated: strict
    rules:
      - {path: '_test\.go', linters: [gochecknoglobals, unparam]}
      # What the test kit runs is a test, not a helper.
      - {path: '_test\.go', linters: [thelper], source: 'entitytest\.World\) \{'}
      # The test kit sleeps in virtual time.
      - {path: '^actors/entitytest/', linters: [forbidigo], text: 'synctest'}
      # Commands, events and queries are declared as variables.
      - {path: '^examples/shop/', linters: [gochecknoglobals]}
      # Examples print: their output is what is compared.
      - {path: 'example_test\.go', linters: [forbidigo], text: 'slog'}
      # Clock and randomness are banned only where the bytes must be the same on every replica.
      - {path-except: '^(persistence/[^/]+\.go|actors/(entity|account)/|sharding/[^/]+\.go)', linters: [forbidigo], text: 'state machine'}
      - {path: '_test\.go', linters: [forbidigo], text: 'state machine'}
      - {path: '^(cmd|examples)/', linters: [forbidigo], text: 'slog'}
      # Who has closed the terminal need not be told about it.
      - {path: '^(cmd|test/tell)/', linters: [errcheck], source: 'fmt\.Fprint'}
formatters:
  enable: [gofumpt, goimports]
  settings:
    gofumpt: {module-path: writ}
    goimports: {local-prefixes: [writ]}
  exclusions:
    generated: strict
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
