package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"google.golang.org/grpc"
	grpccredentials "google.golang.org/grpc/credentials"

	"writ/actors/client"
	"writ/internal/tools/process"
)

// tenant is the tenant of a secured cluster's tokens.
const tenant = "acme"

// role names one of the tokens that "writ security init" creates.
type role string

const (
	adminRole       role = "admin"
	applicationRole role = "application"
	workerRole      role = "worker"
)

// credentials give a cluster TLS, a gossip key and tokens. A nil *credentials stands for an open cluster.
type credentials struct {
	dir    string
	tls    *tls.Config
	tokens map[role]string
}

// secure creates the credentials of the run's nodes, as the manual does. Call it before they start.
func (r *run) secure(ctx context.Context) error {
	binary, err := filepath.Abs(r.writ) // the last release may lack the subcommand
	if err != nil {
		return err
	}
	args := []string{binary, "security", "init", "--tenant", tenant, "n1", "n2", "n3"}
	if _, err := process.Run(ctx, process.Command{Args: args, Dir: r.dir}); err != nil {
		return err
	}
	c := &credentials{dir: filepath.Join(r.dir, "writ-credentials"), tls: &tls.Config{RootCAs: x509.NewCertPool()}, tokens: map[role]string{}}
	authority, err := os.ReadFile(c.authority())
	c.tls.RootCAs.AppendCertsFromPEM(authority)
	for _, name := range []role{adminRole, applicationRole, workerRole} {
		token, readErr := os.ReadFile(filepath.Join(c.dir, "tokens", string(name)))
		c.tokens[name], err = strings.TrimSpace(string(token)), errors.Join(err, readErr)
	}
	r.credentials = c
	return err
}

func (c *credentials) authority() string { return filepath.Join(c.dir, "public", "ca.crt") }

// nodeEnv returns the variables that secure a node.
func (c *credentials) nodeEnv(id string) []string {
	if c == nil {
		return nil
	}
	own, shared := filepath.Join(c.dir, "nodes", id), filepath.Join(c.dir, "cluster")
	return []string{
		"WRIT_TLS_CA=" + c.authority(), "WRIT_TLS_CERT=" + own + "/tls.crt", "WRIT_TLS_KEY=" + own + "/tls.key",
		"WRIT_GOSSIP_KEY_FILE=" + shared + "/gossip.key", "WRIT_TOKENS=" + shared + "/tokens.json",
	}
}

// env returns the variables with which a subcommand or a worker calls the nodes.
func (c *credentials) env(name role) []string {
	if c == nil {
		return nil
	}
	return []string{"WRIT_CA=" + c.authority(), "WRIT_TOKEN=" + c.tokens[name]}
}

func (c *credentials) scheme() string {
	if c == nil {
		return "http"
	}
	return "https"
}

// goClient returns the configuration of the application's Go client.
func (c *credentials) goClient(addresses []string) client.Config {
	if c == nil {
		return client.Config{Addresses: addresses}
	}
	return client.Config{Addresses: addresses, TLS: c.tls.Clone(), Token: c.tokens[applicationRole]}
}

// httpClient is like [pooledClient], with the application's token.
func (c *credentials) httpClient() *http.Client {
	if c == nil {
		return pooledClient()
	}
	transport := &http.Transport{MaxIdleConnsPerHost: clients, TLSClientConfig: c.tls.Clone()}
	return &http.Client{Transport: bearerTransport{transport, bearer(c.tokens[applicationRole])}}
}

// adminOptions returns the options of an administrator's gRPC connection.
func (c *credentials) adminOptions() []grpc.DialOption {
	if c == nil {
		return nil
	}
	return []grpc.DialOption{grpc.WithTransportCredentials(grpccredentials.NewTLS(c.tls)), grpc.WithPerRPCCredentials(bearer(c.tokens[adminRole]))}
}

// bearer is a token, which it adds to each gRPC call.
type bearer string

func (b bearer) header() string { return "Bearer " + string(b) }

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": b.header()}, nil
}

func (bearer) RequireTransportSecurity() bool { return true }

// bearerTransport adds a token to each HTTP request.
type bearerTransport struct {
	*http.Transport
	token bearer
}

func (b bearerTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.Header.Set("Authorization", b.token.header())
	return b.Transport.RoundTrip(req)
}
