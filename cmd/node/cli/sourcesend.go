package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"time"

	"writ/actors/apps/definitions"
	"writ/base/socket"
	"writ/base/textutil"
	"writ/internal/services/source"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// sourceSendCommand signs and posts a webhook, as its real sender would.
type sourceSendCommand struct {
	target      `embed:""`
	changeFlags `embed:"" set:"dryRun=Sign the webhook, but do not post it."`
	Name        string   `arg:"" help:"Name of the source."`
	Data        string   `required:"" placeholder:"{...}" help:"The webhook's body. Use @FILE to read it from a file."`
	Secrets     string   `required:"" env:"WRIT_SECRETS" type:"path" placeholder:"DIR" help:"Directory that holds the source's signing secret."`
	ID          string   `name:"id" help:"The webhook's id. Repeat one to send a retry. Default: a new one."`
	Header      []string `sep:"none" placeholder:"NAME:VALUE" help:"A further header, such as the one that names the webhook's type."`
	HTTP        string   `name:"http" default:"127.0.0.1:7401" placeholder:"ADDR" help:"Where a node takes webhooks, as host:port or https://host:port."`
}

// sendResult is the JSON output of a webhook. A preview has only its id.
type sendResult struct {
	ID     string `json:"id"`
	Status int    `json:"status,omitempty"`
	Body   string `json:"body,omitempty"`
}

const sendTimeout = time.Minute

func (c *sourceSendCommand) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	if c.Name == "" {
		return nil, usage("the name is empty")
	}
	if path, ok := strings.CutPrefix(c.Data, "@"); ok {
		body, err := textutil.ReadFile(path)
		if err != nil {
			return nil, usage("--data: %w", err)
		}
		c.Data = string(body)
	}
	list, err := admin.ListDefinitions(ctx, &nodev1.ListDefinitionsRequest{Class: nodev1.Definition_SOURCE, Name: c.Name})
	if err != nil {
		return nil, err
	}
	if !strings.Contains(c.HTTP, "://") {
		c.HTTP = "http://" + c.HTTP
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, strings.TrimSuffix(c.HTTP, "/")+"/in/"+c.Name, strings.NewReader(c.Data))
	if err != nil {
		return nil, usage("--http: %w", err)
	}
	id := cmp.Or(c.ID, "msg_"+rand.Text())
	if req.Header, err = source.Sign(adminclient.EffectiveJSON(list.GetDefinitions()[0]), definitions.Secrets(c.Secrets), id, []byte(c.Data), c.Header); err != nil {
		return nil, fmt.Errorf("source %s: %w", c.Name, err)
	}
	if c.DryRun {
		fmt.Fprintf(std.out, "would post webhook %s to %s\n", oneLine(id), req.URL.Redacted())
		return sendResult{ID: id}, nil
	}
	getTLS, err := c.followTLS(std.err)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{DialContext: socket.DialHTTP, DisableKeepAlives: true}
	if getTLS != nil {
		transport.TLSClientConfig = getTLS()
	}
	res, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil && !connected.Load() {
		return nil, fmt.Errorf("the webhook was not sent; check that --http names a node's HTTP or webhook address: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("it is not known whether the webhook was executed; to retry, add %s: %w", adminclient.Flag("--id", id), err)
	}
	defer res.Body.Close()
	fmt.Fprintf(std.err, "webhook %s: %s\n", oneLine(id), res.Status)
	var body strings.Builder
	if _, err = io.Copy(io.MultiWriter(std.out, &body), res.Body); err == nil && res.StatusCode != http.StatusOK {
		err = errSilent
	}
	return sendResult{id, res.StatusCode, body.String()}, err
}
