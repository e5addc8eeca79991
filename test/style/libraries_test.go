package style

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// Each large library has few importers, so that it can be replaced, and so that programs link only what they use.
func TestLibrariesStayInTheirPackages(t *testing.T) {
	importers := map[string][]string{ // a trailing slash means the packages below
		"filippo.io/age":                    {"internal/services/backup"},
		"github.com/asynkron/protoactor-go": {"actors", "actors/internal/"},
		"github.com/aws":                    {"base/awsauth"},
		"github.com/cockroachdb/pebble":     {"persistence/replica", "persistence/replica/"},
		"github.com/go-jose":                {"internal/api/oidc"},
		"github.com/hashicorp/memberlist":   {"sharding/membership"},
		"github.com/jackc/pgx":              {"connectors/postgres", "internal/tools/mirror", "base/pgdial"},
		"github.com/nats-io":                {"connectors/nats"},
		"github.com/robfig/cron":            nil, // tests compare base/cron with it
		"github.com/twmb/franz-go":          {"connectors/kafka"},
		"go.etcd.io/bbolt":                  {"persistence", "persistence/internal/", "persistence/persistencetest"},
		"go.etcd.io/raft":                   {"persistence/consensus"},
		"go.opentelemetry.io":               {"internal/node/telemetry"},
	}
	positions, packages := product(t)
	libraries := slices.Sorted(maps.Keys(importers))
	for dir, files := range packages {
		covers := func(place string) bool {
			return dir == place || strings.HasSuffix(place, "/") && strings.HasPrefix(dir, place)
		}
		for _, file := range files {
			for _, spec := range file.Imports {
				for _, library := range libraries {
					if strings.HasPrefix(spec.Path.Value, `"`+library) && !slices.ContainsFunc(importers[library], covers) {
						t.Errorf("%s: only %v may import %s", positions.Position(spec.Pos()), importers[library], library)
					}
				}
			}
		}
	}
}
