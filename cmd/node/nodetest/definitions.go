package nodetest

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/apps/definitions"
	"writ/actors/entity"
	"writ/actors/sink"
	"writ/base/socket"
	"writ/internal/services/source"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// SetSecret gives all nodes the secret that definitions refer to as "secret:NAME". Call it before the secret
// is first used, because a node rereads a secret at most once per second.
func (c *Cluster) SetSecret(name, value string) {
	c.tb.Helper()
	c.must(os.MkdirAll(c.secrets, 0o700))
	c.must(os.WriteFile(filepath.Join(c.secrets, name), []byte(value), 0o600))
}

// DefineSinks defines sinks, as "writ sinks set --yes" does. Its argument is the JSON text of a definition
// file. It returns when the running nodes have the definitions, and the lanes that waited for those sinks have
// resumed.
func (c *Cluster) DefineSinks(file string) {
	c.tb.Helper()
	defined := c.define(nodev1.Definition_SINK, file)
	c.eventually(c.credentials.DefinitionsToken, func(ctx context.Context, admin nodev1.AdminServiceClient) error {
		return adminclient.EachLane(ctx, admin, &nodev1.ListLanesRequest{}, func(l adminclient.Lane) error {
			if to := l.Info.GetDestination().GetKind(); defined[to] != "" && sink.AwaitsDefinition(to, l.Info.GetLane()) {
				return fmt.Errorf("a lane to sink %s is still parked", to)
			}
			return nil
		})
	})
}

// DefineSources defines sources, as "writ sources set --yes" does. Its argument is the JSON text of a
// definition file.
func (c *Cluster) DefineSources(file string) {
	c.tb.Helper()
	c.define(nodev1.Definition_SOURCE, file)
}

func (c *Cluster) define(class nodev1.Definition_Class, file string) map[string]string {
	c.tb.Helper()
	texts, err := definitions.Parse([]byte(file))
	c.must(err)
	c.eventually(c.credentials.DefinitionsToken, func(ctx context.Context, admin nodev1.AdminServiceClient) error {
		c.tb.Helper()
		_, err := admin.ChangeDefinitions(ctx, &nodev1.ChangeDefinitionsRequest{Class: class, Set: texts, Confirmed: true})
		return c.unlessInvalid(err)
	})
	return texts
}

// unlessInvalid fails the test if err says that the request is invalid, and otherwise returns err.
func (c *Cluster) unlessInvalid(err error) error {
	c.tb.Helper()
	if status.Code(err) == codes.InvalidArgument {
		c.tb.Fatal(adminclient.Readable(err))
	}
	return err
}

// Webhook signs a webhook with the secret of the named source, and posts it to a running node. Each element
// of headers is an additional header, as "Name: value". Like a real sender, Webhook retries after status 429
// and 5xx.
//
// The error is nil if the webhook is executed, was executed before, or is ignored. If the handler rejects the
// command, the error is an *entity.Rejection that has only its Reason set, because a sender gets no details.
func (c *Cluster) Webhook(name, id, body string, headers ...string) (outcome error) {
	c.tb.Helper()
	scheme, sender := "http://", http.DefaultClient
	if c.credentials.TLS != nil {
		scheme, sender = "https://", &http.Client{Transport: &http.Transport{DialContext: socket.DialHTTP, TLSClientConfig: c.credentials.TLS}}
	}
	c.eventually(c.credentials.DefinitionsToken, func(ctx context.Context, admin nodev1.AdminServiceClient) error {
		c.tb.Helper()
		list, err := admin.ListDefinitions(ctx, &nodev1.ListDefinitionsRequest{Class: nodev1.Definition_SOURCE, Name: name})
		if err != nil {
			return c.unlessInvalid(err)
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, scheme+c.Addresses(c.running()[0]).HTTP+"/in/"+name, strings.NewReader(body))
		c.must(err)
		if req.Header, err = source.Sign(adminclient.EffectiveJSON(list.GetDefinitions()[0]), definitions.Secrets(c.secrets), id, []byte(body), headers); err != nil {
			c.tb.Fatalf("source %q: %v", name, err)
		}
		req.Close = true
		res, err := sender.Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		var answer struct {
			Rejected       bool
			Reason, Detail string
		}
		switch err := json.NewDecoder(res.Body).Decode(&answer); {
		case err != nil:
			return fmt.Errorf("status %d: %w", res.StatusCode, err)
		case res.StatusCode == http.StatusTooManyRequests || res.StatusCode >= http.StatusInternalServerError:
			return fmt.Errorf("status %d: %s", res.StatusCode, answer.Detail)
		case answer.Rejected:
			outcome = &entity.Rejection{Reason: answer.Reason}
		case res.StatusCode != http.StatusOK:
			outcome = entity.Errorf(entity.Reason(answer.Reason), "%s", answer.Detail)
		}
		return nil
	})
	return outcome
}
