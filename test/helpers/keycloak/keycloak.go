// Package keycloak runs a real Keycloak on loopback, with the realm of examples/signon. It is not in test/servers,
// so that the module test/console needs none of that package's clients.
package keycloak

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
)

// Password is the secret of every client, and the password of every user.
const Password = "not-a-real-password"

const (
	// These paths start at a package in test/.
	installed = "../../bin/keycloak"
	examples  = "../../examples/signon/"
	// startMax is reached only by a server that hangs.
	startMax = 10 * time.Minute
)

// Server is a Keycloak for one test.
type Server struct {
	// Console is a free address, to which the realm sends people after their login.
	Console string

	tb           testing.TB
	dir, address string
	process      *process.Process
	priority     int // of the newest key
}

// Start starts a server, which takes about half a minute of CPU time. It skips the test if Keycloak is not installed.
func Start(tb testing.TB) *Server {
	tb.Helper()
	if _, err := os.Stat(installed); err != nil {
		tb.Skip(`Keycloak is not installed: run "scripts/install-tool keycloak"`)
	}
	s := &Server{tb: tb, dir: tb.TempDir(), priority: 100}
	addresses, err := processtest.Ports(tb).TakeAddrs(2)
	s.must(err)
	s.address, s.Console = addresses[0], addresses[1]
	// Keycloak writes into its own directory.
	s.must(os.CopyFS(s.dir, os.DirFS(installed)))
	imports := filepath.Join(s.dir, "data", "import")
	s.must(os.MkdirAll(imports, 0o700))
	s.must(os.WriteFile(filepath.Join(imports, "corp-realm.json"), []byte(s.Example("corp-realm.json")), 0o600))
	s.Restart()
	return s
}

func (s *Server) must(err error) {
	s.tb.Helper()
	if err != nil {
		s.tb.Fatal(err)
	}
}

// Example returns a file of examples/signon, with this test's addresses of Keycloak and the console.
func (s *Server) Example(name string) string {
	s.tb.Helper()
	text, err := os.ReadFile(examples + name)
	s.must(err)
	return strings.NewReplacer("https://login.example.com", s.url(""), "https://console.example.com", "http://"+s.Console).Replace(string(text))
}

func (s *Server) url(path string) string { return "http://" + s.address + path }

// Kill ends the server with SIGKILL.
func (s *Server) Kill() { s.process.Kill() }

// Restart starts a server that was killed, and waits until it serves the realm.
func (s *Server) Restart() {
	s.tb.Helper()
	host, port, _ := strings.Cut(s.address, ":")
	s.process = processtest.Start(s.tb, process.Command{
		Args: []string{
			filepath.Join(s.dir, "bin", "kc.sh"), "start", "--optimized", "--import-realm", "--cache", "local",
			"--http-enabled", "true", "--http-host", host, "--http-port", port, "--hostname", s.url(""),
			"--db-url-properties", ";WRITE_DELAY=0", // a kill must not lose a new key
		},
		Env: []string{
			"JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1", "JAVA_OPTS_KC_HEAP=-Xmx600m",
			"KC_BOOTSTRAP_ADMIN_USERNAME=admin", "KC_BOOTSTRAP_ADMIN_PASSWORD=" + Password,
			"CONSOLE_SECRET=" + Password, "SHOP_SECRET=" + Password, "WORKER_SECRET=" + Password,
		},
	})
	ctx, cancel := context.WithTimeout(s.tb.Context(), startMax)
	defer cancel()
	s.must(s.process.Await(ctx, 250*time.Millisecond, func(ctx context.Context) error {
		_, err := process.Get(ctx, process.DirectClient(), s.url("/realms/corp/.well-known/openid-configuration"))
		return err
	}))
}

// FetchToken puts a new token of a client into a file, with the manual's script.
func (s *Server) FetchToken(client, file string) error {
	_, err := process.Run(s.tb.Context(), process.Command{
		Args: []string{examples + "fetch-token", s.url("/realms/corp"), client, file},
		Env:  []string{"no_proxy=*"}, Input: strings.NewReader(Password + "\n"),
	})
	return err
}

// SetLifespan sets how long new tokens are valid.
func (s *Server) SetLifespan(lifespan time.Duration) {
	s.tb.Helper()
	s.admin(http.MethodPut, "", fmt.Sprintf(`{"accessTokenLifespan": %.0f}`, lifespan.Seconds()))
}

// RotateKey makes a new key sign all further tokens. The realm goes on publishing its earlier keys.
func (s *Server) RotateKey() {
	s.tb.Helper()
	s.priority++
	s.admin(http.MethodPost, "/components", fmt.Sprintf(`{"name": "key-%d", "providerId": "rsa-generated",
		"providerType": "org.keycloak.keys.KeyProvider", "config": {"priority": ["%[1]d"]}}`, s.priority))
}

// AddUser adds a person with one role, whose id is the name.
func (s *Server) AddUser(name, role string) {
	s.tb.Helper()
	s.admin(http.MethodPost, "/partialImport", fmt.Sprintf(`{"users": [{"id": %q, "username": %[1]q, "enabled": true,
		"firstName": "Test", "lastName": "User", "email": "%[1]s@example.com", "emailVerified": true,
		"realmRoles": [%q], "credentials": [{"type": "password", "value": %q}]}]}`, name, role, Password))
}

// EndSessions signs everybody out.
func (s *Server) EndSessions() {
	s.tb.Helper()
	s.admin(http.MethodPost, "/logout-all", "")
}

// admin calls the realm's admin API.
func (s *Server) admin(method, path, body string) {
	s.tb.Helper()
	form := url.Values{"grant_type": {"password"}, "client_id": {"admin-cli"}, "username": {"admin"}, "password": {Password}}
	answer := s.call(http.MethodPost, "/realms/master/protocol/openid-connect/token", form.Encode(),
		http.Header{"Content-Type": {"application/x-www-form-urlencoded"}})
	var login struct {
		Token string `json:"access_token"`
	}
	s.must(json.Unmarshal(answer, &login))
	s.call(method, "/admin/realms/corp"+path, body, http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + login.Token}})
}

func (s *Server) call(method, path, body string, header http.Header) []byte {
	s.tb.Helper()
	req, err := http.NewRequestWithContext(s.tb.Context(), method, s.url(path), strings.NewReader(body))
	s.must(err)
	req.Header = header
	res, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	s.must(err)
	defer func() { _ = res.Body.Close() }()
	answer, err := io.ReadAll(res.Body)
	s.must(err)
	if res.StatusCode >= http.StatusMultipleChoices {
		s.tb.Fatalf("%s %s: %s: %s", method, path, res.Status, answer)
	}
	return answer
}
