package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/base/model"
	"writ/internal/api/auth"
	"writ/internal/tools/adminclient"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding/shardmap"
)

// connect returns a client of Writ's nodes, which lasts until ctx ends. Its tallies hold only the version.
type connect func(ctx context.Context, r *run) (caller, error)

func (c command) deposit() *accountv1.Deposit {
	return &accountv1.Deposit{AmountMinor: 1 + c.effect().Sum, Currency: "EUR", Reference: string(c[commandHead:])}
}

// generatedCaller makes unary gRPC calls, each to the node that it returns for the account.
type generatedCaller func(account int) writv1.EntityServiceClient

// viaGRPC sends each call to a random node.
func viaGRPC(ctx context.Context, r *run) (caller, error) {
	nodes, err := dialNodes(ctx, r)
	return generatedCaller(func(int) writv1.EntityServiceClient { return nodes[rand.IntN(len(nodes))] }), err
}

// viaLeaders sends each call to the node that led its shard at the start.
func viaLeaders(ctx context.Context, r *run) (caller, error) {
	nodes, err := dialNodes(ctx, r)
	if err != nil {
		return nil, err
	}
	status, err := r.admin.Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return nil, err
	}
	shards, err := shardmap.Of(status.GetMeta())
	if err != nil {
		return nil, err
	}
	leaders := make([]writv1.EntityServiceClient, r.entities)
	for account := range leaders {
		shard := shards.Locate(model.Ref{Tenant: auth.DefaultTenant, Kind: "account", ID: strconv.Itoa(account)})
		i, err := memberIndex(adminclient.ShardOf(status, shard).GetLeader())
		if err != nil {
			return nil, err
		}
		leaders[account] = nodes[i]
	}
	return generatedCaller(func(account int) writv1.EntityServiceClient { return leaders[account] }), nil
}

func dialNodes(ctx context.Context, r *run) (nodes []writv1.EntityServiceClient, _ error) {
	for _, address := range r.grpc {
		conn, err := dial(ctx, address)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, writv1.NewEntityServiceClient(conn))
	}
	return nodes, nil
}

func accountRef(account int) *writv1.EntityRef {
	return &writv1.EntityRef{Kind: "account", Id: strconv.Itoa(account)}
}

func (g generatedCaller) execute(ctx context.Context, c command) (tally, error) {
	packed, err := anypb.New(c.deposit())
	if err != nil {
		return tally{}, err
	}
	res, err := g(c.entity()).Submit(ctx, &writv1.SubmitRequest{Entity: accountRef(c.entity()), IdempotencyKey: c.name(), Command: packed})
	return tally{Count: int64(res.GetVersion())}, err
}

func (g generatedCaller) read(ctx context.Context, account int) (tally, error) {
	res, err := g(account).Read(ctx, &writv1.ReadRequest{Entity: accountRef(account)})
	return tally{Count: int64(res.GetVersion())}, err
}

// httpCaller sends JSON over persistent connections, each request to a random node.
type httpCaller struct {
	client *http.Client
	nodes  []string
}

func viaHTTP(ctx context.Context, r *run) (caller, error) {
	web := pooledClient()
	context.AfterFunc(ctx, web.CloseIdleConnections)
	return httpCaller{web, r.http}, nil
}

func (h httpCaller) execute(ctx context.Context, c command) (tally, error) {
	d := c.deposit()
	body := fmt.Sprintf(`{"amount_minor": %d, "currency": %q, "reference": %q}`, d.GetAmountMinor(), d.GetCurrency(), d.GetReference())
	return h.call(ctx, http.MethodPost, strconv.Itoa(c.entity())+"/Deposit", c.name(), body)
}

func (h httpCaller) read(ctx context.Context, account int) (tally, error) {
	return h.call(ctx, http.MethodGet, strconv.Itoa(account), "", "")
}

func (h httpCaller) call(ctx context.Context, method, path, key, body string) (t tally, _ error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+h.nodes[rand.IntN(len(h.nodes))]+"/v1/account/"+path, strings.NewReader(body))
	if err != nil {
		return t, err
	}
	if key != "" {
		req.Header.Set("Idempotency-Key", key)
	}
	res, err := h.client.Do(req)
	if err != nil {
		return t, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	_, version, _ := bytes.Cut(text, []byte(`"version":`)) // the clients share the CPUs, so they decode no more
	end := bytes.IndexAny(version, ",}")
	if err != nil || res.StatusCode != http.StatusOK || end < 0 {
		return t, errors.Join(err, fmt.Errorf("%s: %s", res.Status, text))
	}
	t.Count, err = strconv.ParseInt(string(version[:end]), 10, 64)
	return t, err
}

// goCaller is Writ's Go client, which shares streams and learns the leaders.
type goCaller struct{ client *client.Client }

func viaGo(ctx context.Context, r *run) (caller, error) {
	c, err := client.New(r.credentials.goClient(r.grpc))
	if err == nil {
		context.AfterFunc(ctx, func() { _ = c.Close() })
	}
	return goCaller{c}, err
}

func (g goCaller) execute(ctx context.Context, c command) (tally, error) {
	out, err := g.client.Submit(ctx, "account", strconv.Itoa(c.entity()), c.name(), c.deposit(), client.SubmitOptions{})
	if err != nil {
		return tally{}, err
	}
	return tally{Count: int64(out.Version)}, nil
}

func (g goCaller) read(ctx context.Context, account int) (tally, error) {
	state, err := g.client.Read(ctx, "account", strconv.Itoa(account), client.ReadOptions{})
	if err != nil {
		return tally{}, err
	}
	return tally{Count: int64(state.Version)}, nil
}
