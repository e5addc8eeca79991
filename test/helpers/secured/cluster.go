package secured

import (
	"encoding/json"
	"slices"
	"testing"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	nodev1 "writ/proto/writ/node/v1"
)

// Cluster is a cluster in this process, with its credentials.
type Cluster struct {
	*nodetest.Cluster
	Credentials *Credentials

	tb   testing.TB
	size int
}

// Start is like [nodetest.Start], but secures the cluster if it has several nodes.
func Start(tb testing.TB, size int, kinds func() []entity.Definer, changes ...func(*node.Config)) *Cluster {
	tb.Helper()
	return IfSeveral(tb, size).Start(tb, size, kinds, changes...)
}

// Start is like [nodetest.Start], for nodes with these credentials.
func (c *Credentials) Start(tb testing.TB, size int, kinds func() []entity.Definer, changes ...func(*node.Config)) *Cluster {
	tb.Helper()
	access := nodetest.Credentials{
		TLS: c.TLS(), Tenant: c.Tenant(),
		ClientToken: c.Token(Application), AuditToken: c.Token(Audit), DefinitionsToken: c.Token(Definitions),
	}
	changes = append(slices.Clip(changes), c.Configure)
	return &Cluster{nodetest.StartWithCredentials(tb, access, size, kinds, changes...), c, tb, size}
}

// DefineSinks is like [nodetest.Cluster.DefineSinks]. A sink that names no tenants serves the application's.
func (c *Cluster) DefineSinks(file string) {
	c.tb.Helper()
	c.Cluster.DefineSinks(c.Credentials.Sinks(c.tb, file))
}

// DefineSources is like [nodetest.Cluster.DefineSources]. A source that names no tenant feeds the application's.
func (c *Cluster) DefineSources(file string) {
	c.tb.Helper()
	c.Cluster.DefineSources(c.Credentials.Sources(c.tb, file))
}

// Sinks returns the text of a definition file, in which each sink that names no tenants serves the application's.
func (c *Credentials) Sinks(tb testing.TB, file string) string {
	tb.Helper()
	return c.definitions(tb, nodev1.Definition_SINK, file)
}

// Sources returns the text of a definition file, in which each source that names no tenant feeds the application's.
func (c *Credentials) Sources(tb testing.TB, file string) string {
	tb.Helper()
	return c.definitions(tb, nodev1.Definition_SOURCE, file)
}

func (c *Credentials) definitions(tb testing.TB, class nodev1.Definition_Class, file string) string {
	tb.Helper()
	return c.edit(tb, file, func(definitions object) {
		for name, text := range definitions {
			definitions[name] = json.RawMessage(c.Definition(tb, class, string(text)))
		}
	})
}

// Definition returns the text of one sink or source, with the application's tenant unless it names its own.
func (c *Credentials) Definition(tb testing.TB, class nodev1.Definition_Class, text string) string {
	tb.Helper()
	field, value := "tenant", `"`+Tenant+`"`
	if class == nodev1.Definition_SINK {
		field, value = "tenants", "["+value+"]"
	}
	return c.edit(tb, text, func(definition object) {
		if definition[field] == nil {
			definition[field] = json.RawMessage(value)
		}
	})
}

type object map[string]json.RawMessage

// edit changes a JSON object, unless the cluster is open.
func (c *Credentials) edit(tb testing.TB, text string, change func(object)) string {
	tb.Helper()
	if c == nil {
		return text
	}
	var fields object
	if err := json.Unmarshal([]byte(text), &fields); err != nil {
		tb.Fatalf("%v: %s", err, text)
	}
	change(fields)
	changed, err := json.Marshal(fields)
	if err != nil {
		tb.Fatal(err)
	}
	return string(changed)
}
