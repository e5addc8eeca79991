package signon

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/socket"
	"writ/base/syncutil"
	"writ/cmd/node/cli"
	"writ/cmd/node/node"
	"writ/test/helpers/issuer"
	"writ/test/helpers/secured"
)

// rules gives three groups their roles.
var rules = []string{
	`{"when": {"groups": "admins"}, "tenant": "acme", "admin": true}`,
	`{"when": {"groups": "shop"}, "tenant": "acme"}`,
	`{"when": {"groups": "trial"}, "tenant": "trial", "limits": {"rate": 1}}`,
}

// kinds adds to the accounts the kind "guestbook", whose state is the name of its last caller.
func kinds() []entity.Definer {
	kind := entity.NewKind[*wrapperspb.StringValue]("guestbook")
	entity.Handle(kind, func(c *entity.Context, s *wrapperspb.StringValue, _ *wrapperspb.BoolValue) (*wrapperspb.StringValue, error) {
		s.Value = c.Caller().Client
		return s, nil
	})
	return append(account.Kinds(), kind)
}

// cluster is a secured cluster with an issuer of its own.
type cluster struct {
	*secured.Cluster
	issuer *issuer.Issuer
	tb     testing.TB
}

func start(tb testing.TB, size int, options issuer.Options, changes ...func(*node.Config)) *cluster {
	tb.Helper()
	provider := issuer.Start(tb, options)
	files := secured.New(tb, secured.Options{Issuers: provider.File(rules...)})
	return &cluster{files.Start(tb, size, kinds, changes...), provider, tb}
}

// token returns a token for a member of a group.
func (c *cluster) token(subject, group string) string {
	return c.issuer.Token(subject, time.Hour, issuer.Claims{"groups": []string{"staff", group}})
}

// client returns a client that calls one node.
func (c *cluster) client(name, token string) *client.Client {
	c.tb.Helper()
	config := c.Credentials.Client(c.Addresses(name).GRPC)
	config.Token = token
	made, err := client.New(config)
	noError(c.tb, err)
	c.tb.Cleanup(func() { _ = made.Close() })
	return made
}

// dial returns a gRPC connection to one node, which sends no token by itself.
func (c *cluster) dial(name string) *grpc.ClientConn {
	c.tb.Helper()
	conn, err := grpc.NewClient("passthrough:///"+c.Addresses(name).GRPC,
		grpc.WithContextDialer(socket.Dial), grpc.WithTransportCredentials(credentials.NewTLS(c.Credentials.TLS())))
	noError(c.tb, err)
	c.tb.Cleanup(func() { _ = conn.Close() })
	return conn
}

func bearing(ctx context.Context, token string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// sign sends a command to a guestbook.
func (c *cluster) sign(through *client.Client, id string) error {
	_, err := through.Submit(c.tb.Context(), "guestbook", id, client.NewKey(), wrapperspb.Bool(true), client.SubmitOptions{})
	return err
}

// answer is an exit status or an HTTP status, with all that was printed or sent.
type answer struct {
	status int
	text   string
}

func (a answer) has(tb testing.TB, status int, texts ...string) {
	tb.Helper()
	if a.status != status {
		tb.Errorf("got status %d, want %d:\n%s", a.status, status, a.text)
	}
	for _, text := range texts {
		if !strings.Contains(a.text, text) {
			tb.Errorf("%q is missing from:\n%s", text, a.text)
		}
	}
}

// writ runs a command line against one node.
func (c *cluster) writ(name, token, line string) answer {
	var out bytes.Buffer
	args := append(strings.Fields(line), "--addr", c.Addresses(name).GRPC, "--token", token)
	status := cli.Run(c.tb.Context(), c.Credentials.Args(args...), &out, &out)
	return answer{status, out.String()}
}

// get makes an HTTP request to one node.
func (c *cluster) get(name, token, path string) answer {
	c.tb.Helper()
	req, err := http.NewRequestWithContext(c.tb.Context(), http.MethodGet, c.Credentials.URL(c.Addresses(name).HTTP+path), nil)
	noError(c.tb, err)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	req.Header.Set("Writ-Console", "1")
	res, err := c.Credentials.Transport().RoundTrip(req)
	noError(c.tb, err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	noError(c.tb, err)
	return answer{res.StatusCode, string(body)}
}

// pass lets virtual time pass.
func (c *cluster) pass(d time.Duration) { syncutil.Sleep(c.tb.Context(), d) }

func noError(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
