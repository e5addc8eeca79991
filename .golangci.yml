# Correctness rules, and the import rules between the layers that docs/internals/source-tree.md describes.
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
        # --- layers, as in docs/internals/source-tree.md -----------------------------------
        # Each imports only those below it. Tests and the test kit may import any.
        tools:
          files: ["${config-path}/internal/**", "!$test"]
          deny: [{pkg: writ/cmd, desc: it is in a higher layer}]
        node:
          files: ["${config-path}/internal/node/**", "!$test"]
          deny: [&tools {pkg: writ/internal/tools, desc: it is in a higher layer}]
        services:
          files: ["${config-path}/internal/services/**", "!$test"]
          deny: [*tools, {pkg: writ/internal/node, desc: it is in a higher layer}]
        api:
          list-mode: lax
          files: ["${config-path}/internal/api/**", "!$test"]
          allow: [writ/internal/api/, writ/actors/apps/, writ/sharding$, writ/sharding/shardmap$, writ/base/, writ/proto/]
          deny: &others [{pkg: writ/, desc: "this layer may not import it; see docs/internals/source-tree.md"}]
        actors: # The runtime reaches storage through interfaces.
          list-mode: lax
          files: ["${config-path}/actors/**", "!**/actors/entitytest/**", "!$test"]
          allow: [writ/actors/, writ/connectors$, writ/sharding$, writ/sharding/shardmap$, writ/base/, writ/proto/]
          deny: *others
        connectors:
          list-mode: lax
          files: ["${config-path}/connectors/**", "!$test"]
          allow: [writ/connectors, writ/base/, writ/proto/]
          deny: *others
        persistence:
          list-mode: lax
          files: ["${config-path}/persistence/**", "!$test"]
          allow: [writ/persistence, writ/sharding$, writ/sharding/shardmap$, writ/base/, writ/proto/]
          deny: *others
        sharding:
          list-mode: lax
          files: ["${config-path}/sharding/**", "!$test"]
          allow: [writ/sharding$, writ/sharding/shardmap$, writ/base/, writ/proto/]
          deny: *others
        base:
          list-mode: lax
          files: ["${config-path}/base/**", "${config-path}/proto/**", "!$test"]
          allow: [writ/base/, writ/proto/]
          deny: *others
        # --- narrower rules ----------------------------------------------------------------
        libraries: # Their dependencies become those of every user.
          list-mode: strict
          files: ["**/actors/entity/*.go", "**/actors/client/*.go", "**/actors/worker/*.go", "**/actors/account/*.go", "!$test"]
          allow: [$gostd, writ/actors/entity$, writ/actors/apps/manifest$, writ/sharding$, writ/base/, writ/proto/, github.com/cenkalti/backoff/v5, google.golang.org/]
        state-machine: # It must give the same result on every replica.
          list-mode: lax
          files: ["**/persistence/*.go", "**/persistence/internal/**", "**/sharding/*.go", "!$test"]
          deny: [{pkg: net, desc: it never uses the network}, {pkg: math/rand, desc: replicas must agree}]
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
        examples: # Examples use public packages only. Those in test/ start the processes of a demo.
          list-mode: lax
          files:
            - "**/examples/**"
          allow: [
            writ/actors/account$, writ/actors/client$, writ/actors/entity$, writ/actors/entitytest$, writ/cmd/node/cli$,
            writ/actors/worker$, writ/cmd/node/node$, writ/cmd/node/nodetest$, writ/connectors$, writ/examples/, writ/proto/,
            writ/test/chaos$, writ/test/servers$,
          ]
          deny: *others
        black-box-tests: # These see a node only from outside its process.
          list-mode: lax
          files:
            - "**/test/chaos/*.go"
            - "**/test/check/*.go"
          allow: [
            writ/actors/client$, writ/connectors$, writ/connectors/, writ/base/credential$, writ/base/format$, writ/base/testutil$,
            writ/internal/tools/process$, writ/internal/tools/process/processtest$, writ/proto/, writ/test/,
          ]
          deny: *others
        no-grpc-in-the-core:
          list-mode: lax
          files: [
            "**/actors/*.go", "**/actors/internal/**",
            "**/internal/services/source/*.go", "**/connectors/**", "**/persistence/**", "**/sharding/**", "!$test",
            "**/internal/services/auditlog/*.go", "**/internal/services/guarantee/*.go", "**/internal/services/query/*.go",
            "**/internal/services/crashloop/*.go", "**/internal/node/localnode/*.go", "**/internal/services/verify/*.go",
          ]
          deny: [{pkg: google.golang.org/grpc, desc: "return a model.Error; the API layer turns it into a status"}]
        no-testify:
          list-mode: lax
          files: [$all]
          deny: [{pkg: github.com/stretchr/testify, desc: use the standard library and go-cmp}]
    errcheck:
      exclude-functions:
        - (*writ/base/model.Error).With
        - (*writ/base/model.Error).Retry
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
        - {pattern: '^(node\.Config\.Clock|fault\.Now)$', msg: "the raw clock may be wrong; use clockwatch.Monitor.ClusterTime"}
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
      - {path: '_test\.go', linters: [thelper], source: 'with(Rig|Three)\('}
      # So is what runs in virtual time.
      - {path: '_test\.go', linters: [thelper], source: '^func test[A-Z]|virtual\.(Test|Run)\('}
      # The steps of the test on Kubernetes are subtests, not helpers.
      - {path: '_test\.go', linters: [thelper], source: '^\s+step\('}
      # The test kit sleeps in virtual time.
      - {path: '^(actors/entitytest|cmd/node/testruntime)/', linters: [forbidigo], text: 'synctest'}
      # Commands, events and queries are declared as variables.
      - {path: '^(examples/(piggybank|shop|billing|guides|sagas)|test/(conformance|bench/growth/box))/', linters: [gochecknoglobals]}
      # This method makes an Undo satisfy UndoOf, which the linter misses.
      - {path: '^actors/entity/', linters: [unused], text: 'asUndo is unused'}
      # Tests join only short strings.
      - {path: '_test\.go', linters: [modernize], text: 'stringsbuilder'}
      # This test checks how a worker reports a recipe's error to its node.
      - {path: '^examples/vendors/vendors_test\.go', linters: [depguard], text: 'workerproto|manifest'}
      # Examples print: their output is what is compared.
      - {path: 'example_test\.go', linters: [forbidigo], text: 'slog'}
      # Clock and randomness are banned only where the bytes must be the same on every replica.
      - {path-except: '^(persistence/[^/]+\.go|persistence/internal/|actors/(entity|account)/|base/model/|sharding/[^/]+\.go)', linters: [forbidigo], text: 'state machine'}
      - {path: '_test\.go', linters: [forbidigo], text: 'state machine|raw clock'}
      # Gossip starts before any clock has been compared.
      - {path: '^sharding/membership/gossip\.go', linters: [forbidigo], text: 'raw clock'}
      - {path: '^(cmd|examples)/', linters: [forbidigo], text: 'slog'}
      # The formats of shard files and of backups' keys prescribe these.
      - {path: '^persistence/(internal|persistencetest)/', linters: [staticcheck], text: 'SA1019: .*s2\.Encode'}
      - {path: '^internal/services/backup/', linters: [staticcheck], text: 'SA1019: .*X25519'}
      # If the terminal is closed, there is nowhere to report the error.
      - {path: '^(cmd|internal/tools/bulk)/', linters: [errcheck], source: 'fmt\.Fprint'}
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
