package adminclient

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"time"

	"writ/actors/apps/definitions"
	"writ/base/socket"
	"writ/internal/services/source"
	nodev1 "writ/proto/writ/node/v1"
)

const webhookTimeout = time.Minute

// Webhook is a webhook that an operator posts, as its real sender would.
type Webhook struct {
	Source, URL, ID, Body string
	Header                []string // further headers, as NAME:VALUE
	Secrets               string   // the directory with the signing secret
}

// WebhookResult is a node's answer to a webhook. That of a dry run has only the id.
type WebhookResult struct {
	ID     string `json:"id"`
	Status int    `json:"status,omitempty"`
	Body   string `json:"body,omitempty"`
}

// PlanWebhook signs a webhook as its source's definition demands, and plans to post it.
func (c *Cluster) PlanWebhook(ctx context.Context, w Webhook) (Operation[WebhookResult], error) {
	list, err := c.Admin().ListDefinitions(ctx, &nodev1.ListDefinitionsRequest{Class: nodev1.Definition_SOURCE, Name: w.Source})
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequest(http.MethodPost, w.URL, strings.NewReader(w.Body))
	if err == nil {
		req.Header, err = source.Sign(EffectiveJSON(list.GetDefinitions()[0]), definitions.Secrets(w.Secrets), w.ID, []byte(w.Body), w.Header)
	}
	if err != nil {
		return nil, fmt.Errorf("source %s: %w", w.Source, err)
	}
	return func(ctx context.Context, dryRun bool) (WebhookResult, error) {
		if dryRun {
			return WebhookResult{ID: w.ID}, nil
		}
		return c.post(ctx, req, w.ID)
	}, nil
}

func (c *Cluster) post(ctx context.Context, req *http.Request, id string) (WebhookResult, error) {
	ctx, cancel := context.WithTimeout(ctx, webhookTimeout)
	defer cancel()
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	transport := &http.Transport{DialContext: socket.DialHTTP, DisableKeepAlives: true, TLSClientConfig: c.TLS}
	if c.GetTLS != nil {
		transport.TLSClientConfig = c.GetTLS()
	}
	res, err := (&http.Client{Transport: transport}).Do(req.WithContext(ctx))
	if err != nil && !connected.Load() {
		return WebhookResult{}, fmt.Errorf("the webhook was not sent; check that --http names a node's HTTP or webhook address: %w", err)
	}
	if err != nil {
		return WebhookResult{}, fmt.Errorf("it is not known whether the webhook was executed; to retry, add %s: %w", Flag("--id", id), err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	return WebhookResult{id, res.StatusCode, string(body)}, err
}
