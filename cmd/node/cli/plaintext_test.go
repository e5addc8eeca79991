package cli

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/worker"
	"writ/base/syncutil"
	"writ/cmd/node/node"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
)

// The tests of this file run on a virtual network, and no event is sent to their sinks.

func TestTokenNeedsTLSBeyondLoopback(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const far = "node.invalid:7400"
		call(t, "cluster", "status", "--addr", "127.0.0.1:1,"+far, "--token", "t").says(t, exitcode.Usage, far, "--insecure")
		for _, c := range []struct {
			client.Config
			refused bool
		}{
			{client.Config{Token: "t"}, true},
			{client.Config{TokenFile: "file"}, true},
			{client.Config{Token: "t", TLS: &tls.Config{InsecureSkipVerify: true}}, true}, //nolint:gosec // it is refused
			{client.Config{Token: "t", TLS: &tls.Config{}}, false},
			{client.Config{Token: "t", Insecure: true}, false},
			{client.Config{}, false},
		} {
			if c.Addresses = []string{far}; (c.Validate() != nil) != c.refused {
				t.Errorf("%+v: %v", c.Config, c.Validate())
			}
			if c.Addresses = []string{"localhost:7400", "[::1]:7400"}; c.Validate() != nil {
				t.Errorf("%+v: %v", c.Config, c.Validate())
			}
		}
		err := worker.Run(t.Context(), worker.Config{URLs: []string{"http://" + far}, Token: "t"}, visitsApp(false))
		if !strings.Contains(fmt.Sprint(err), "WRIT_INSECURE") {
			t.Errorf("a worker: %v", err)
		}
	})
}

func TestDefinitionsSendCredentialsOnlyOverTLS(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		secret := func(name, value string) {
			noError(t, os.WriteFile(filepath.Join(dir, name), []byte(value), 0o600))
			syncutil.Sleep(t.Context(), time.Second) // nodes cache a secret
		}
		secret("s", "whsec_c2l4dGVlbiBieXRlcyEhIQ==")
		c := operate(t, 1, account.Kinds, func(cfg *node.Config) { cfg.Secrets = dir })
		set := func(class, definition string, flags ...string) result {
			secret("definition", `{"x": `+definition+`}`)
			return c.try(class+" set --yes --file", append([]string{filepath.Join(dir, "definition")}, flags...)...)
		}
		const (
			oauth  = `"oauth": {"token_url": "http://HOST/t", "client_id": "a", "client_secret": "secret:s"}`
			routes = `, "routes": {"*": {"kind": "account", "command": "writ.account.v1.Deposit"}}`
			kafka  = `"kafka": {MORE "brokers": ["HOST:9092"], "topic": "t", "sasl": "PLAIN", "user": "a", "password": "secret:s"}`
		)
		for _, d := range []string{
			`"redis": {MORE "server": "HOST:6379", "stream": "s", "password": "secret:s"}`,
			`"nats": {MORE "servers": ["HOST:4222"], "subject": "s", "token": "secret:s"}`,
			`"s3": {MORE "url": "http://HOST/b", "access_key": "a", "secret_key": "secret:s"}`,
			`"mail": {MORE "server": "HOST:25", "from": "a@example.com", "tls": "none", "user": "a", "password": "secret:s"}`,
			`"http": {MORE "url": "http://HOST/", "bearer": "secret:s", "unknown": "park"}`,
			`"http": {MORE "url": "https://HOST/", "unknown": "park", ` + oauth + `}`,
			`"http": {MORE "url": "secret:http", "unknown": "park"}`,
			`"webhook": {MORE "url": "http://HOST/", "secret": "secret:s", "headers": {"X-Key": "secret:s"}}`,
			`"postgres": {MORE "url": "secret:pg", "statement": "select 1"}`,
			`"postgres": {MORE "url": "secret:pg", "table": "outbox"}` + routes,
			kafka, kafka + routes,
		} {
			class := map[bool]string{false: "sinks", true: "sources"}[strings.HasSuffix(d, routes)]
			for _, try := range []struct {
				host, more string
				status     int
			}{{"far.invalid", "", exitcode.Failed}, {"far.invalid", `"insecure": true,`, 0}, {"localhost", "", 0}} {
				secret("http", "http://"+try.host+"/token")
				secret("pg", "postgres://a:b@"+try.host+"/c?sslmode=require")
				res := set(class, "{"+strings.NewReplacer("HOST", try.host, "MORE", try.more).Replace(d)+"}", "--dry-run")
				if res.status != try.status || strings.Contains(res.String(), "verified TLS") != (try.status != 0) {
					t.Errorf("%s with %+v: %v", d, try, res)
				}
			}
		}
		secret("pg", "postgres://a:b@far.invalid/c?sslmode=verify-full")
		for _, healthy := range []string{
			`{"redis": {"server": "far.invalid:6379", "stream": "s"}}`,
			`{"redis": {"server": "far.invalid:6379", "stream": "s", "password": "secret:s", "tls": true}}`,
			`{"http": {"url": "http://far.invalid/", "unknown": "park"}}`,
			`{"postgres": {"url": "secret:pg", "statement": "select 1"}}`,
		} {
			set("sinks", healthy, "--dry-run").says(t, 0)
		}
		set("sinks", `{"plain_decimals": false, "http": {"url": "http://localhost/", "unknown": "park"}}`).says(t, exitcode.Failed, "remove")

		t.Log("a secret changes afterwards")
		set("sinks", `{"http": {"url": "secret:http", "unknown": "park"}}`).says(t, 0)
		secret("http", "http://far.invalid/token")
		c.try("sinks check x").says(t, exitcode.Failed, "verified TLS")
		awaitText(t, func() string { return c.try("cluster status").out }, "credentials_exposed")
	})
}
