// Package secured runs test clusters as users deploy them: with TLS, a gossip key, tokens, and a tenant other than
// "default". Each call gets the narrowest token that the manual allows, and the test fails if a node logs a refusal
// that the test does not expect.
//
// A nil *Credentials stands for an open cluster, so one harness can start both sorts.
package secured

import (
	"cmp"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"writ/base/system"
	"writ/cmd/node/node"
	"writ/internal/api/auth"
	"writ/internal/api/keys"
	"writ/test/helpers/certs"
)

const (
	// Tenant is the tenant of the application's tokens.
	Tenant = "acme"

	gossipKey = "the-key-of-gossip-in-test-nodes!"
	// validity outlasts any test in virtual time, and the warning that a certificate expires.
	validity = 20 * 365 * 24 * time.Hour
)

// Options adapt the credentials to a test.
type Options struct {
	// Operator makes the platform operator's token, which has the permission "operate", do all that it may. Otherwise
	// single permissions such as "cluster" do that work. Neither is a subset of the other.
	Operator bool
	// Kinds limits the tokens of pipelines and workers to these kinds, sinks and sources.
	Kinds []string
	// Tenants lists other tenants for which the application acts.
	Tenants []string
	// Hosts lists the nodes' addresses besides 127.0.0.1.
	Hosts []net.IP
	// Tokens holds further entries of the token table.
	Tokens map[string]Entry
	// Issuers is the text of an issuers file, such as package issuer makes. Without it, the nodes have none.
	Issuers string
}

// Credentials are the files of one cluster, and the means to call it.
type Credentials struct {
	Refusals

	dir             string
	operator        bool
	issuers         string // the path of the issuers file, if there is one
	authority, node certs.Pair
}

// Write writes new credentials into an existing directory.
func Write(dir string, options Options) (*Credentials, error) {
	c := &Credentials{dir: dir, operator: options.Operator, authority: certs.NewAuthorityFor(validity)}
	c.node = c.authority.Issue(keys.DefaultNodeName, validity, options.Hosts...)
	if options.Operator {
		// "writ audit" and "writ cluster resume" try these lists, and go by counts if they are refused.
		for _, method := range []string{"ListLanes", "ListSagas"} {
			c.Expect(method + ` reason=DENIED detail="the permission \"operate\"`)
		}
	}
	entries := roleEntries(options)
	maps.Copy(entries, options.Tokens)
	table, err := json.Marshal(entries)
	write := func(name, content string) error { return os.WriteFile(c.path(name), []byte(content), 0o600) }
	if options.Issuers != "" {
		c.issuers = c.path("issuers.json")
		err = errors.Join(err, c.SetIssuers(options.Issuers))
	}
	return c, errors.Join(err,
		write("ca.crt", c.authority.Cert),
		write("tls.crt", c.node.Cert),
		write("tls.key", c.node.Key),
		write("gossip.key", base64.StdEncoding.EncodeToString([]byte(gossipKey))),
		write("tokens.json", string(table)))
}

// New writes credentials for one test. Call it before the nodes start, so that it checks their refusals after they
// have stopped.
func New(tb testing.TB, options Options) *Credentials {
	tb.Helper()
	c, err := Write(tb.TempDir(), options)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := c.Unexpected(); err != nil {
			tb.Error(err)
		}
	})
	return c
}

// IfSeveral returns new credentials for a cluster of several nodes, and nil for a single node.
func IfSeveral(tb testing.TB, nodes int) *Credentials {
	tb.Helper()
	if nodes == 1 {
		return nil
	}
	return New(tb, Options{})
}

func (c *Credentials) path(name string) string { return filepath.Join(c.dir, name) }

// SetIssuers replaces the issuers file, which the nodes reload within two seconds.
func (c *Credentials) SetIssuers(text string) error {
	return system.WriteFileSynced(c.issuers, []byte(text), 0o600)
}

// Tenant returns the tenant of the application's calls.
func (c *Credentials) Tenant() string {
	if c == nil {
		return auth.DefaultTenant
	}
	return Tenant
}

// CA returns the path of the CA's certificate.
func (c *Credentials) CA() string {
	if c == nil {
		return ""
	}
	return c.path("ca.crt")
}

// TLS returns the configuration of a client.
func (c *Credentials) TLS() *tls.Config {
	if c == nil {
		return nil
	}
	return certs.Trusting(c.authority)
}

// Configure secures a node that runs in this process, and follows its log. Call it after the logger is set.
func (c *Credentials) Configure(config *node.Config) {
	if c == nil {
		return
	}
	config.TLS = node.TLSConfig{Cert: c.path("tls.crt"), Key: c.path("tls.key"), CA: c.CA()}
	config.GossipKeyFile, config.Tokens = c.path("gossip.key"), c.path("tokens.json")
	config.Issuers = cmp.Or(c.issuers, config.Issuers)
	own := cmp.Or(config.Logger, slog.New(slog.DiscardHandler))
	warnings := slog.NewTextHandler(&c.Refusals, &slog.HandlerOptions{Level: slog.LevelWarn})
	config.Logger = slog.New(slog.NewMultiHandler(warnings.WithAttrs([]slog.Attr{slog.String("node", config.ID)}), own.Handler()))
}

// NodeEnv returns the variables that secure "writ serve". Use [Credentials.CheckLogs] for such nodes.
func (c *Credentials) NodeEnv() []string {
	if c == nil {
		return nil
	}
	env := []string{
		"WRIT_TLS_CERT=" + c.path("tls.crt"), "WRIT_TLS_KEY=" + c.path("tls.key"), "WRIT_TLS_CA=" + c.CA(),
		"WRIT_GOSSIP_KEY_FILE=" + c.path("gossip.key"), "WRIT_TOKENS=" + c.path("tokens.json"),
	}
	if c.issuers != "" {
		env = append(env, "WRIT_ISSUERS="+c.issuers)
	}
	return env
}
