package secured

import (
	"context"
	"crypto/tls"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"writ/actors/client"
	"writ/actors/worker"
	"writ/base/socket"
	"writ/internal/api/auth"
	"writ/internal/api/keys"
	"writ/internal/tools/adminclient"
)

// Client returns the configuration of the application's client.
func (c *Credentials) Client(addresses ...string) client.Config {
	return client.Config{Addresses: addresses, TLS: c.TLS(), Token: c.Token(Application)}
}

// Admin returns the configuration of an operator's client.
func (c *Credentials) Admin(role Role, addresses ...string) adminclient.Config {
	return adminclient.Config{Addresses: addresses, TLS: c.TLS(), Token: c.Token(role)}
}

// Worker returns the configuration of a worker that knows these HTTP addresses.
func (c *Credentials) Worker(addresses ...string) worker.Config {
	config := worker.Config{TLS: c.TLS(), Token: c.Token(Work)}
	for _, address := range addresses {
		config.URLs = append(config.URLs, c.URL(address))
	}
	return config
}

// Dial returns a gRPC connection on which each call has the narrowest token for its method. It works in virtual time
// as well as in real time.
func (c *Credentials) Dial(address string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	return c.dial(address, c.TLS(), options...)
}

// DialAsNode is like [Credentials.Dial], but the connection may also call the methods for nodes.
func (c *Credentials) DialAsNode(address string) (*grpc.ClientConn, error) {
	if c == nil {
		return c.Dial(address)
	}
	secret, err := auth.NewNodeSecret([]byte(gossipKey))
	if err != nil {
		return nil, err
	}
	config := c.TLS()
	config.ServerName, config.Certificates = keys.DefaultNodeName, []tls.Certificate{c.node.TLS}
	return c.dial(address, config, grpc.WithPerRPCCredentials(secret))
}

func (c *Credentials) dial(address string, config *tls.Config, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	options = append(options, grpc.WithContextDialer(socket.Dial))
	if c == nil {
		options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	} else {
		options = append(options, grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithPerRPCCredentials(methodTokens{c}))
	}
	return grpc.NewClient("passthrough:///"+address, options...)
}

// methodTokens gives each gRPC call the token for its method.
type methodTokens struct{ credentials *Credentials }

func (m methodTokens) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	call, _ := credentials.RequestInfoFromContext(ctx)
	return map[string]string{"authorization": "Bearer " + m.credentials.MethodToken(call.Method)}, nil
}

func (methodTokens) RequireTransportSecurity() bool { return true }

// URL returns the URL of a node's HTTP address. A path may follow the address.
func (c *Credentials) URL(address string) string {
	if c == nil {
		return "http://" + address
	}
	return "https://" + address
}

// Transport returns an HTTP transport that trusts the nodes, and uses a new connection for each request.
func (c *Credentials) Transport() *http.Transport {
	return &http.Transport{DialContext: socket.DialHTTP, TLSClientConfig: c.TLS(), DisableKeepAlives: true}
}

// HTTP returns a client whose requests have the token of a role.
func (c *Credentials) HTTP(role Role) *http.Client {
	if c == nil {
		return http.DefaultClient
	}
	return &http.Client{Transport: bearer{c.Transport(), role.token()}}
}

// bearer adds a token to each HTTP request.
type bearer struct {
	next  http.RoundTripper
	token string
}

func (b bearer) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.Header.Set("Authorization", "Bearer "+b.token)
	return b.next.RoundTrip(req)
}
