package chaos

import (
	"context"
	"crypto/tls"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// Credentials secure a cluster of processes with TLS and tokens, and let the tools of this package call it.
type Credentials interface {
	// NodeEnv returns the variables that give a node its certificate, gossip key and token table.
	NodeEnv() []string
	// TLS returns the configuration of a client, or nil if the nodes do not use TLS.
	TLS() *tls.Config
	// MethodToken returns the token for a gRPC method, given as "/package.Service/Method".
	MethodToken(method string) string
	// CommandEnv returns the variables, such as WRIT_CA and WRIT_TOKEN, with which a subcommand runs.
	CommandEnv(args []string) []string
}

// noCredentials are the credentials of an open cluster.
type noCredentials struct{}

func (noCredentials) NodeEnv() []string            { return nil }
func (noCredentials) TLS() *tls.Config             { return nil }
func (noCredentials) MethodToken(string) string    { return "" }
func (noCredentials) CommandEnv([]string) []string { return nil }

// credentialsOf returns the credentials of a view that is or embeds a [Process].
func credentialsOf(view View) Credentials {
	if p, ok := view.(interface{ credentials() Credentials }); ok && p.credentials() != nil {
		return p.credentials()
	}
	return noCredentials{}
}

// dialOptions returns the options with which a gRPC connection uses the credentials.
func dialOptions(c Credentials) []grpc.DialOption {
	transport := insecure.NewCredentials()
	if config := c.TLS(); config != nil {
		transport = credentials.NewTLS(config)
	}
	return []grpc.DialOption{grpc.WithTransportCredentials(transport), grpc.WithPerRPCCredentials(methodTokens{c})}
}

// methodTokens gives each gRPC call the token for its method.
type methodTokens struct{ of Credentials }

func (m methodTokens) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	call, _ := credentials.RequestInfoFromContext(ctx)
	if token := m.of.MethodToken(call.Method); token != "" {
		return map[string]string{"authorization": "Bearer " + token}, nil
	}
	return nil, nil
}

func (methodTokens) RequireTransportSecurity() bool { return false }
