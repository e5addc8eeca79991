# Correctness rules, and the import rules between the layers that docs/concepts/architecture.md describes.
version: "2"
run:
  timeout: 30m # it shares two cores with the chaos tests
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
        # --- layers ------------------------------------------------------------------------
        # Bottom to top. Each rule names its packages, one pattern per line, and the packages of Writ
        # that they may import. "writ/x$" is one package; "writ/x/" is every package below x.
        # scripts/check-layers fails if a package has no rule here, so add each new package to one.
        # Test files may import any layer, except in examples and black-box tests.
        entity: # The types that kinds are written in. Every other layer may import them.
          list-mode: strict
          files:
            - "**/actors/entity/*.go"
            - "!$test"
          allow: [$gostd, google.golang.org/protobuf, writ/internal/util/cron$, writ/internal/commandjson$, writ/internal/entityext$, writ/proto/writ/app/v1$, writ/proto/writ/sink/v1$]
          deny: [{pkg: net, desc: entity only declares types}]
        proto: # Generated code.
          list-mode: lax
          files:
            - "**/proto/**"
            - "!$test"
          allow: [writ/proto/]
          deny: &other-layers [{pkg: writ/, desc: "this layer may not import it; see the layers in .golangci.yml"}]
        utilities: # Small packages without knowledge of the cluster.
          list-mode: lax
          files:
            - "**/internal/*.go"
            - "**/internal/admin/*.go"
            - "**/internal/api/*.go"
            - "**/internal/security/*.go"
            - "**/internal/catalogjson/*.go"
            - "**/internal/clockwatch/*.go"
            - "**/internal/commandjson/*.go"
            - "**/internal/definitions/*.go"
            - "**/internal/entityext/*.go"
            - "**/internal/fault/*.go"
            - "**/internal/format/*.go"
            - "**/internal/lineage/*.go"
            - "**/internal/metachange/*.go"
            - "**/internal/platform/**"
            - "**/internal/scaffold/*.go"
            - "**/sdk/*.go"
            - "**/internal/util/**"
            - "!$test"
          allow: [
            writ/actors/entity$, writ/internal/fault$, writ/internal/format$,
            writ/internal/platform/, writ/internal/util/,
            writ/proto/, writ/sdk$,
          ]
          deny: *other-layers
        journal: # Journals and projections inside an entity's turn, without I/O.
          list-mode: strict
          files:
            - "**/internal/journal/*.go"
            - "!$test"
          allow: [$gostd, writ/actors/entity$, writ/internal/entityext$, writ/proto/writ/journal/v1$, google.golang.org/protobuf]
        apps: # Manifests, and the kinds that are deployed at run time.
          list-mode: strict
          files:
            - "**/internal/apps/**"
            - "!$test"
          allow: [
            $gostd, writ/actors/entity$, writ/internal/apps/, writ/internal/entityext$, writ/internal/format$, writ/internal/remote$, writ/proto/,
            github.com/bufbuild/protocompile, google.golang.org/protobuf,
          ]
        remote: # The worker protocol, and the node's side of it.
          list-mode: strict
          files:
            - "**/internal/remote/*.go"
            - "**/internal/workerproto/*.go"
            - "!$test"
          allow: [
            $gostd, writ/actors/entity$, writ/internal/commandjson$, writ/internal/entityext$, writ/internal/util/,
            writ/internal/workerproto$, writ/proto/writ/sink/v1$, google.golang.org/protobuf,
          ]
        worker: # The Go worker. Its dependencies become those of every user.
          list-mode: strict
          files:
            - "**/actors/worker/*.go"
            - "!$test"
          allow: [
            $gostd, writ/actors/entity$, writ/internal/apps/manifest$, writ/internal/entityext$, writ/internal/platform/socket$,
            writ/internal/util/, writ/internal/workerproto$, writ/proto/writ/sink/v1$, google.golang.org/protobuf,
          ]
        jobs: # Batch jobs reach entities only through the functions in their configuration.
          list-mode: lax
          files:
            - "**/internal/jobs/*.go"
            - "!$test"
          allow: [writ/actors/entity$, writ/internal/entityext$, writ/internal/format$, writ/internal/lineage$, writ/internal/util/, writ/proto/]
          deny: *other-layers
        kindschema: # The description of a kind that nodes and "writ check" share.
          list-mode: strict
          files:
            - "**/internal/admin/kindschema/*.go"
            - "!$test"
          allow: [$gostd, writ/actors/entity$, writ/internal/entityext$, writ/internal/journal$, writ/proto/, google.golang.org/protobuf]
        account: # The built-in example kinds.
          list-mode: strict
          files:
            - "**/actors/account/*.go"
            - "!$test"
          allow: [$gostd, writ/actors/entity$, writ/proto/writ/account/v1$]
          deny: [{pkg: net, desc: a handler does no I/O}, {pkg: os, desc: a handler does no I/O}]
        sharding: # Hash ranges and placement.
          list-mode: strict
          files:
            - "**/sharding/*.go"
            - "!$test"
          allow: [$gostd, writ/actors/entity$, github.com/cespare/xxhash/v2]
          deny: [{pkg: net, desc: placement is arithmetic}, {pkg: math/rand, desc: nodes must agree}]
        shardmap: # The shard map of a meta state.
          list-mode: strict
          files:
            - "**/internal/shardmap/*.go"
            - "!$test"
          allow: [$gostd, writ/actors/entity$, writ/proto/writ/node/v1$, writ/sharding$]
        shardwalk: # Walks over shards that may be splitting.
          list-mode: strict
          files:
            - "**/internal/shardwalk/*.go"
            - "!$test"
          allow: [
            $gostd, writ/actors/entity$, writ/internal/shardmap$, writ/internal/util/, writ/sharding$,
            google.golang.org/genproto/googleapis/rpc,
            google.golang.org/grpc/status,
          ]
        membership: # Gossip, which decides nothing durable.
          list-mode: lax
          files:
            - "**/sharding/membership/*.go"
            - "!$test"
          allow: [
            writ/internal/fault$, writ/internal/format$, writ/internal/platform/,
            writ/internal/util/,
          ]
          deny: *other-layers
        cluster: # Cluster formation and placement. It sees replicas and gossip through its own interfaces.
          list-mode: strict
          files:
            - "**/sharding/cluster/*.go"
            - "!$test"
          allow: [
            $gostd, writ/actors/entity$, writ/internal/fault$, writ/internal/format$,
            writ/internal/platform/, writ/internal/util/,
            writ/proto/writ/node/v1$, writ/sharding$, github.com/cenkalti/backoff/v5,
            github.com/gofrs/flock, google.golang.org/protobuf,
            writ/internal/shardmap$,
          ]
          deny: [{pkg: net/http, desc: cmd/node/node provides the network}]
        store: # The state machine of one shard.
          list-mode: strict
          files:
            - "**/persistence/*.go"
            - "**/persistence/internal/**"
            - "!$test"
          allow: [
            $gostd, writ/actors/entity$, writ/internal/fault$, writ/internal/format$,
            writ/internal/platform/, writ/internal/util/,
            writ/persistence/internal/, writ/proto/writ/record/v1$, writ/sharding$, github.com/bits-and-blooms/bloom/v3,
            github.com/cespare/xxhash/v2, github.com/tidwall/btree, go.etcd.io/bbolt, google.golang.org/protobuf,
            github.com/klauspost/compress/s2,
          ]
          deny: [{pkg: net, desc: a store never uses the network}, {pkg: math/rand, desc: replicas must agree}]
        consensus: # The Raft core, which the simulations drive too.
          list-mode: strict
          files:
            - "**/persistence/consensus/*.go"
            - "!$test"
          allow: [
            $gostd, writ/sharding$, github.com/hashicorp/go-msgpack, go.etcd.io/raft,
            google.golang.org/protobuf,
          ]
          deny:
            - {pkg: net, desc: the core is deterministic}
            - {pkg: os, desc: the core is deterministic}
            - {pkg: sync, desc: the core is deterministic}
            - {pkg: time, desc: the core is deterministic}
        replica: # Raft groups on a real disk and network.
          list-mode: lax
          files:
            - "**/persistence/replica/**"
            - "!$test"
          allow: [
            writ/actors/entity$, writ/internal/fault$, writ/internal/format$,
            writ/internal/platform/, writ/internal/util/,
            writ/persistence$, writ/persistence/consensus$, writ/proto/, writ/sharding$,
            writ/internal/metachange$, writ/persistence/replica/internal/,
          ]
          deny: *other-layers
        connectors: # Calls to outside systems. A connector knows nothing of the cluster.
          list-mode: lax
          files:
            - "**/connectors/**"
            - "!$test"
          allow: [writ/connectors$, writ/connectors/, writ/internal/format$, writ/internal/platform/socket$, writ/internal/util/]
          deny: *other-layers
        sink: # Decisions about outgoing calls, without actors or log.
          list-mode: strict
          files:
            - "**/actors/sink/*.go"
            - "!$test"
          allow: [
            $gostd, writ/actors/entity$, writ/connectors$, writ/internal/definitions$, writ/internal/entityext$, writ/internal/fault$,
            writ/internal/format$, writ/internal/lineage$, writ/internal/platform/, writ/internal/util/,
            writ/proto/, google.golang.org/protobuf,
          ]
        runtime: # The entity runtime. It sees storage and routing through its own interfaces.
          list-mode: lax
          files:
            - "**/actors/*.go"
            - "**/actors/internal/**"
            - "!$test"
          allow: [
            writ/actors/internal/, writ/internal/entityext$,
            writ/actors/entity$, writ/actors/sink$, writ/internal/fault$, writ/internal/format$, writ/internal/lineage$,
            writ/internal/platform/, writ/internal/util/,
            writ/proto/, writ/sharding$,
            writ/internal/shardmap$,
            writ/internal/journal$,
          ]
          deny: *other-layers
        transport: # What clients and nodes share to reach a node.
          list-mode: lax
          files:
            - "**/internal/api/dial/*.go"
            - "**/internal/api/mesh/*.go"
            - "**/internal/api/mux/*.go"
            - "**/internal/security/tlsnet/*.go"
            - "!$test"
          allow: [
            writ/internal/fault$, writ/internal/format$, writ/internal/platform/,
            writ/internal/util/, writ/proto/,
          ]
          deny: *other-layers
        client: # The Go client. Its dependencies become those of every user.
          list-mode: strict
          files:
            - "**/actors/client/*.go"
            - "!$test"
          allow: [
            $gostd, writ/actors/entity$, writ/internal/api/dial$, writ/internal/api/mux$, writ/proto/writ/v1$,
            writ/sharding$, github.com/cenkalti/backoff/v5, google.golang.org/genproto/googleapis/rpc,
            google.golang.org/grpc, google.golang.org/protobuf,
            writ/internal/util/pause$,
          ]
        api: # Authorization and routing, without knowledge of storage, gossip or the runtime.
          list-mode: lax
          files:
            - "**/actors/gateway/*.go"
            - "**/internal/api/admission/*.go"
            - "**/internal/api/apilimits/*.go"
            - "**/internal/api/auth/*.go"
            - "**/internal/api/gateway/*.go"
            - "**/internal/api/grpcerr/*.go"
            - "**/internal/api/header/*.go"
            - "**/internal/api/route/*.go"
            - "**/internal/api/httpapi/*.go"
            - "**/internal/security/keys/*.go"
            - "!$test"
          allow: [
            writ/actors/entity$, writ/internal/api/dial$, writ/internal/api/gateway$, writ/internal/api/mesh$, writ/internal/api/mux$,
            writ/internal/api/apilimits$, writ/internal/api/auth$, writ/internal/api/grpcerr$, writ/internal/api/header$,
            writ/internal/remote$, writ/internal/workerproto$,
            writ/internal/api/admission$, writ/internal/api/route$, writ/internal/entityext$,
            writ/internal/catalogjson$, writ/internal/commandjson$, writ/internal/fault$, writ/internal/format$, writ/internal/lineage$,
            writ/internal/platform/, writ/internal/util/, writ/internal/security/tlsnet$,
            writ/proto/, writ/sharding$,
            writ/internal/shardmap$,
          ]
          deny: *other-layers
        source: # Sources submit commands through the API.
          list-mode: lax
          files:
            - "**/actors/source/*.go"
            - "!$test"
          allow: [
            writ/internal/jobs$,
            writ/actors/entity$, writ/connectors$, writ/connectors/, writ/internal/api/gateway$, writ/internal/commandjson$, writ/internal/entityext$,
            writ/internal/lineage$,
            writ/internal/api/apilimits$, writ/internal/api/auth$, writ/internal/api/grpcerr$, writ/internal/api/header$,
            writ/internal/definitions$, writ/internal/fault$, writ/internal/format$,
            writ/internal/platform/, writ/internal/util/,
            writ/proto/,
            writ/internal/journal$,
          ]
          deny: *other-layers
        services: # Work on the local stores and the meta state, without gossip or the API layer.
          list-mode: lax
          files:
            - "**/internal/admin/auditlog/*.go"
            - "**/internal/admin/guarantee/*.go"
            - "**/internal/api/query/*.go"
            - "**/internal/backup/*.go"
            - "**/internal/backup/objectstore/*.go"
            - "**/internal/crashloop/*.go"
            - "**/internal/verify/*.go"
            - "!$test"
          allow: [
            writ/actors$, writ/actors/entity$, writ/actors/sink$, writ/internal/backup/objectstore$, writ/internal/entityext$, writ/internal/fault$,
            writ/internal/format$, writ/internal/platform/, writ/internal/util/,
            writ/internal/verify$, writ/persistence$, writ/persistence/, writ/proto/, writ/sharding$,
            writ/internal/shardmap$, writ/internal/shardwalk$,
            writ/internal/journal$,
          ]
          deny: *other-layers
        restore: # Writes the data directory of a new cluster.
          list-mode: lax
          files:
            - "**/internal/backup/restore/*.go"
            - "!$test"
          allow: [
            writ/actors/entity$, writ/internal/fault$, writ/internal/format$, writ/internal/lineage$,
            writ/internal/platform/, writ/internal/util/,
            writ/internal/verify$, writ/persistence$, writ/persistence/replica$, writ/proto/,
            writ/sharding$, writ/sharding/cluster$,
            writ/internal/shardmap$,
            writ/internal/journal$,
          ]
          deny: *other-layers
        export: # Reads a cluster through its client, or the shard files of a backup.
          list-mode: lax
          files:
            - "**/internal/export/*.go"
            - "!$test"
          allow: [writ/actors/client$, writ/actors/entity$, writ/internal/catalogjson$, writ/internal/journal$, writ/persistence$, writ/proto/]
          deny: *other-layers
        schemaguard: # Compares a node's kinds with the schemas in the meta state.
          list-mode: lax
          files:
            - "**/internal/admin/schemaguard/*.go"
            - "!$test"
          allow: [writ/actors/entity$, writ/internal/admin/deploycheck$, writ/internal/format$, writ/internal/util/, writ/proto/]
          deny: *other-layers
        localnode: # Joins storage, gossip and the runtime.
          list-mode: lax
          files:
            - "**/internal/localnode/*.go"
            - "!$test"
          allow: [
            writ/actors$, writ/actors/entity$, writ/internal/admin/guarantee$, writ/internal/api/mesh$, writ/internal/api/query$,
            writ/internal/backup/restore$, writ/internal/fault$, writ/internal/format$, writ/internal/lineage$,
            writ/internal/platform/, writ/internal/util/,
            writ/persistence$, writ/persistence/replica$, writ/proto/, writ/sharding$,
            writ/sharding/,
            writ/internal/shardmap$,
            writ/internal/clockwatch$, writ/internal/admin/schemaguard$,
          ]
          deny: *other-layers
        node-services: # Admin services and telemetry read all parts of a node.
          list-mode: lax
          files:
            - "**/internal/admin/background/*.go"
            - "**/internal/admin/server/*.go"
            - "**/internal/telemetry/*.go"
            - "!$test"
          allow: [
            writ/internal/jobs$,
            writ/actors$, writ/actors/entity$, writ/actors/sink$, writ/actors/source$, writ/connectors$,
            writ/internal/remote$,
            writ/internal/admin/auditlog$, writ/internal/admin/guarantee$, writ/internal/api/, writ/internal/backup$,
            writ/internal/admin/kindschema$, writ/internal/admin/schemaguard$, writ/internal/apps$, writ/internal/entityext$,
            writ/internal/backup/restore$, writ/internal/crashloop$, writ/internal/definitions$, writ/internal/fault$,
            writ/internal/format$, writ/internal/lineage$, writ/internal/localnode$, writ/internal/platform/,
            writ/internal/util/, writ/internal/security/,
            writ/internal/verify$, writ/persistence$, writ/persistence/replica$, writ/proto/,
            writ/sharding$, writ/sharding/,
            writ/internal/shardmap$, writ/internal/shardwalk$,
          ]
          deny: *other-layers
        clients: # Tools that know a cluster through its gRPC services alone.
          list-mode: lax
          files:
            - "**/internal/admin/client/*.go"
            - "**/internal/admin/console/*.go"
            - "**/internal/admin/deploycheck/*.go"
            - "**/internal/bench/*.go"
            - "**/internal/bulk/*.go"
            - "**/internal/exitcode/*.go"
            - "!$test"
          allow: [
            writ/internal/jobs$,
            writ/internal/bulk$, writ/internal/exitcode$, writ/internal/util/,
            writ/actors/client$, writ/actors/entity$, writ/actors/sink$, writ/actors/source$, writ/internal/admin/client$,
            writ/internal/api/dial$, writ/internal/api/gateway$, writ/internal/catalogjson$, writ/internal/commandjson$, writ/internal/fault$,
            writ/internal/api/apilimits$, writ/internal/api/auth$, writ/internal/api/grpcerr$, writ/internal/api/header$,
            writ/internal/api/route$, writ/internal/journal$, writ/internal/admin/kindschema$, writ/internal/entityext$,
            writ/internal/format$, writ/internal/lineage$, writ/internal/platform/,
            writ/proto/,
            writ/internal/shardmap$, writ/internal/shardwalk$, writ/sharding$,
          ]
          deny: *other-layers
        entitytest: # The test kit runs the runtime and the store without Raft or gossip.
          list-mode: lax
          files:
            - "**/actors/entitytest/*.go"
            - "!$test"
          allow: [
            writ/actors$, writ/actors/client$, writ/actors/entity$, writ/actors/sink$, writ/actors/source$,
            writ/connectors$, writ/internal/api/gateway$, writ/internal/api/query$, writ/internal/definitions$,
            writ/internal/api/apilimits$, writ/internal/api/auth$, writ/internal/api/grpcerr$, writ/internal/api/header$,
            writ/internal/fault$, writ/internal/format$, writ/internal/platform/,
            writ/internal/util/,
            writ/persistence$, writ/proto/, writ/sharding$,
            writ/internal/journal$,
          ]
          deny: *other-layers
        programs: # The top layer.
          list-mode: lax
          files:
            - "**/cmd/**"
            - "**/test/conformance/*.go"
            - "**/test/consolenode/*.go"
            - "**/test/soak/*.go"
            - "**/test/workerbench/*.go"
            - "**/test/wallet/*.go"
            - "!$test"
          allow: [
            writ/actors$, writ/actors/, writ/cmd/, writ/connectors$, writ/connectors/, writ/internal/, writ/persistence$,
            writ/persistence/, writ/proto/, writ/sharding$, writ/sharding/,
          ]
          deny: *other-layers
        examples: # Examples use public packages only, and none from test/.
          list-mode: lax
          files:
            - "**/examples/**"
          allow: [
            writ/actors/account$, writ/actors/client$, writ/actors/entity$, writ/actors/entitytest$, writ/cmd/node/cli$,
            writ/cmd/node/node$, writ/cmd/node/nodetest$, writ/connectors$, writ/examples/, writ/proto/,
          ]
          deny: *other-layers
        black-box-tests: # These see a node only from outside its process.
          list-mode: lax
          files:
            - "**/test/chaos/*.go"
            - "**/test/check/*.go"
          allow: [
            writ/actors/client$, writ/connectors$, writ/connectors/, writ/internal/format$, writ/internal/util/wait$,
            writ/proto/, writ/test/,
          ]
          deny: *other-layers
        test-support:
          list-mode: lax
          files:
            - "**/test/certs/*.go"
            - "**/test/chaos/alarm/*.go"
            - "**/test/connectors/*.go"
            - "**/test/deploy/*.go"
            - "**/test/faults/*.go"
            - "**/test/mutants/*.go"
            - "**/test/style/*.go"
            - "**/test/pages/*.go"
            - "**/test/readmodel/*.go"
            - "**/test/sdk/*.go"
            - "**/test/servers/*.go"
            - "**/test/combined/*.go"
            - "**/test/sim/*.go"
            - "**/test/sources/*.go"
            - "!$test"
          allow: [
            writ/actors/account$, writ/actors/entity$, writ/cmd/node/cli$, writ/connectors$, writ/internal/fault$,
            writ/internal/util/wait$, writ/proto/, writ/test/,
          ]
          deny: *other-layers
        # --- one heavy dependency, one importer --------------------------------------------
        raft-in-consensus:
          list-mode: lax
          files: [$all, "!**/persistence/consensus/*.go"]
          deny: [{pkg: go.etcd.io/raft, desc: only persistence/consensus}]
        pebble-in-replica:
          list-mode: lax
          files: [$all, "!**/persistence/replica/**"]
          deny: [{pkg: github.com/cockroachdb/pebble, desc: only persistence/replica}]
        bbolt-in-persistence:
          list-mode: lax
          # A test of cmd/node/node corrupts files on purpose.
          files: [$all, "!**/persistence/*.go", "!**/persistence/internal/**", "!**/cmd/node/node/*_test.go"]
          deny: [{pkg: go.etcd.io/bbolt, desc: only persistence}]
        memberlist-in-membership:
          list-mode: lax
          files: [$all, "!**/sharding/membership/*.go", "!**/test/combined/*_test.go"]
          deny: [{pkg: github.com/hashicorp/memberlist, desc: only sharding/membership}]
        protoactor-in-actors:
          list-mode: lax
          files: [$all, "!**/actors/*.go", "!**/actors/internal/**"]
          deny: [{pkg: github.com/asynkron/protoactor-go, desc: only actors}]
        kafka-in-its-connector:
          list-mode: lax
          files: [$all, "!$test", "!**/connectors/kafka/*.go", "!**/examples/checkout/*.go", "!**/test/**"]
          deny: [{pkg: github.com/twmb/franz-go, desc: only connectors/kafka}]
        postgres-in-its-connector:
          list-mode: lax
          files: [$all, "!$test", "!**/connectors/postgres/*.go", "!**/examples/checkout/*.go", "!**/test/**"]
          deny: [{pkg: github.com/jackc/pgx, desc: only connectors/postgres}]
        aws-in-awsauth:
          list-mode: lax
          files: [$all, "!**/internal/util/awsauth/*.go"]
          deny: [{pkg: github.com/aws, desc: only internal/util/awsauth}]
        nats-in-its-connector:
          list-mode: lax
          files: [$all, "!$test", "!**/connectors/nats/*.go", "!**/test/**"]
          deny: [{pkg: github.com/nats-io, desc: only connectors/nats}]
        opentelemetry-in-telemetry:
          list-mode: lax
          files: [$all, "!$test", "!**/internal/telemetry/*.go"]
          deny: [{pkg: go.opentelemetry.io, desc: "only internal/telemetry; others use internal/util/trace"}]
        age-in-backup:
          list-mode: lax
          files: [$all, "!**/internal/backup/*.go"]
          deny: [{pkg: filippo.io/age, desc: only internal/backup}]
        cron-library-in-tests:
          list-mode: lax
          files: [$all, "!$test"]
          deny: [{pkg: github.com/robfig/cron, desc: use internal/util/cron}]
        no-grpc-in-the-core:
          list-mode: lax
          files: [
            "**/actors/*.go", "**/actors/internal/**",
            "**/actors/source/*.go", "**/connectors/**", "**/persistence/**", "**/sharding/**", "!$test",
            "**/internal/admin/auditlog/*.go", "**/internal/admin/guarantee/*.go", "**/internal/api/query/*.go",
            "**/internal/crashloop/*.go", "**/internal/localnode/*.go", "**/internal/verify/*.go",
          ]
          deny: [{pkg: google.golang.org/grpc, desc: "return an entity.Error; the API layer turns it into a status"}]
        no-testify:
          list-mode: lax
          files: [$all]
          deny: [{pkg: github.com/stretchr/testify, desc: use the standard library and go-cmp}]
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
      - {path: '_test\.go', linters: [thelper], source: 'withRig\('}
      # The steps of the pods' test are subtests, not helpers.
      - {path: '_test\.go', linters: [thelper], source: '^\sstep\('}
      # The test kit sleeps in virtual time.
      - {path: '^actors/entitytest/', linters: [forbidigo], text: 'synctest'}
      # Commands, events and queries are declared as variables.
      - {path: '^(examples/(shop|billing|trip)|test/conformance)/', linters: [gochecknoglobals]}
      # internal/entityext reaches these embedded fields through a generic function.
      - {path: '^actors/entity/', linters: [unused], text: '(kind|handler|registry|context)Part is unused'}
      # Examples print: their output is what is compared.
      - {path: 'example_test\.go', linters: [forbidigo], text: 'slog'}
      # Clock and randomness are banned only where the bytes must be the same on every replica.
      - {path-except: '^(persistence/[^/]+\.go|persistence/internal/|actors/(entity|account)/|sharding/[^/]+\.go)', linters: [forbidigo], text: 'state machine'}
      - {path: '_test\.go', linters: [forbidigo], text: 'state machine'}
      - {path: '^(cmd|examples)/', linters: [forbidigo], text: 'slog'}
      # These names of actors/entity are deprecated for applications only.
      - {linters: [staticcheck], text: "SA1019: .*Only Writ's runtime uses this"}
      # If the terminal is closed, there is nowhere to report the error.
      - {path: '^(cmd|internal/bulk|test/compat)/', linters: [errcheck], source: 'fmt\.Fprint'}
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
