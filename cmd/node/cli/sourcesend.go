package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"writ/base/textutil"
	"writ/internal/tools/adminclient"
)

// sourceSendCommand signs and posts a webhook, as its real sender would.
type sourceSendCommand struct {
	target      `embed:""`
	changeFlags `embed:"" set:"dryRun=Sign the webhook, but do not post it."`
	Name        string   `arg:"" nonempty:"" help:"Name of the source."`
	Data        string   `required:"" placeholder:"{...}" help:"The webhook's body. Use @FILE to read it from a file."`
	Secrets     string   `required:"" env:"WRIT_SECRETS" type:"path" placeholder:"DIR" help:"Directory that holds the source's signing secret."`
	ID          string   `name:"id" help:"The webhook's id. Repeat one to send a retry. Default: a new one."`
	Header      []string `sep:"none" placeholder:"NAME:VALUE" help:"A further header, such as the one that names the webhook's type."`
	HTTP        string   `name:"http" default:"127.0.0.1:7401" placeholder:"ADDR" help:"Where a node takes webhooks, as host:port or https://host:port."`
}

func (c *sourceSendCommand) change(ctx context.Context, std streams) (any, error) {
	if path, ok := strings.CutPrefix(c.Data, "@"); ok {
		body, err := textutil.ReadFile(path)
		if err != nil {
			return nil, usage("--data: %w", err)
		}
		c.Data = string(body)
	}
	if !strings.Contains(c.HTTP, "://") {
		c.HTTP = "http://" + c.HTTP
	}
	to, err := url.Parse(strings.TrimSuffix(c.HTTP, "/") + "/in/" + c.Name)
	if err != nil {
		return nil, usage("--http: %w", err)
	}
	plan, err := c.cluster.PlanWebhook(ctx, adminclient.Webhook{
		Source: c.Name, URL: to.String(), ID: cmp.Or(c.ID, "msg_"+rand.Text()), Body: c.Data, Header: c.Header, Secrets: c.Secrets,
	})
	if err != nil {
		return nil, err
	}
	res, err := plan.Run(ctx, c.preview)
	switch {
	case c.preview:
		fmt.Fprintf(std.out, "would post webhook %s to %s\n", oneLine(res.ID), to.Redacted())
		return res, err
	case res.Status == 0:
		return nil, err
	}
	fmt.Fprintf(std.err, "webhook %s: %d %s\n", oneLine(res.ID), res.Status, http.StatusText(res.Status))
	fmt.Fprint(std.out, res.Body)
	return res, cmp.Or(err, failUnless(res.Status == http.StatusOK))
}
