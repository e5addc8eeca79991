package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/bench/load/plan"
)

// result is what a caller knows about its command in the end.
type result int

const (
	refused result = iota
	answered
	unknown
)

// sender makes one deposit, with all of its retries.
type sender func(ctx context.Context, id string) result

func newSender(name string, addresses []string, retried, paced func()) (sender, error) {
	switch name {
	case "writ":
		return writSender(addresses, paced)
	case "grpc":
		return grpcSender(addresses, retried)
	case "http", "http-close":
		transport := &http.Transport{MaxIdleConnsPerHost: 4096, DisableKeepAlives: name == "http-close"}
		s := &httpSender{client: http.Client{Transport: transport, Timeout: 5 * time.Second}, addresses: addresses, retried: retried}
		return s.send, nil
	}
	return nil, fmt.Errorf("there is no client %q", name)
}

func writSender(addresses []string, retried func()) (sender, error) {
	c, err := client.New(client.Config{Addresses: addresses, Troubled: func(*client.Error) { retried() }})
	return func(ctx context.Context, id string) result {
		_, err := c.Submit(ctx, plan.Kind, id, client.NewKey(), &accountv1.Deposit{AmountMinor: 1}, client.SubmitOptions{})
		if err == nil {
			return answered
		}
		if e, ok := errors.AsType[*client.Error](err); ok && !e.Unknown {
			return refused
		}
		return unknown
	}, err
}

func grpcSender(addresses []string, retried func()) (sender, error) {
	config, err := os.ReadFile("deploy/grpc/service_config.json")
	if err != nil {
		return nil, err
	}
	var state resolver.State
	for _, address := range addresses {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	nodes := manual.NewBuilderWithScheme("nodes")
	nodes.InitialState(state)
	conn, err := grpc.NewClient("nodes:///writ", grpc.WithResolvers(nodes), grpc.WithDefaultServiceConfig(string(config)),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStatsHandler(attemptWatcher(retried)))
	command, packErr := anypb.New(&accountv1.Deposit{AmountMinor: 1})
	return func(ctx context.Context, id string) result {
		call := &grpcCall{}
		if _, err := writv1.NewEntityServiceClient(conn).Submit(context.WithValue(ctx, grpcCall{}, call), &writv1.SubmitRequest{
			Entity: &writv1.EntityRef{Kind: plan.Kind, Id: id}, IdempotencyKey: client.NewKey(), Command: command, IssuedAt: timestamppb.Now(),
		}); err != nil {
			return call.failure
		}
		return answered
	}, errors.Join(err, packErr)
}

// grpcCall is the state of a call across its attempts. Its zero value is its key in the call's context.
type grpcCall struct {
	begun   bool
	failure result
}

// attemptWatcher is a stats.Handler that is called for each retry.
type attemptWatcher func()

func (retried attemptWatcher) HandleRPC(ctx context.Context, event stats.RPCStats) {
	call, _ := ctx.Value(grpcCall{}).(*grpcCall)
	switch event := event.(type) {
	case *stats.Begin:
		if call.begun {
			retried()
		}
		call.begun = true
	case *stats.End:
		if status.Code(event.Error) != codes.ResourceExhausted {
			call.failure = unknown
		}
	}
}

func (attemptWatcher) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

func (attemptWatcher) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (attemptWatcher) HandleConn(context.Context, stats.ConnStats) {}

// httpSender follows examples/python/submit.py.
type httpSender struct {
	client    http.Client
	addresses []string
	retried   func()

	mu       sync.Mutex
	tokens   float64
	refilled time.Time
}

// spend takes tokens from the retry budget if it has enough. A negative number adds them.
func (s *httpSender) spend(tokens float64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tokens, s.refilled = min(100, s.tokens+10*time.Since(s.refilled).Seconds()), time.Now()
	if s.tokens < tokens {
		return false
	}
	s.tokens -= tokens
	return true
}

func (s *httpSender) send(ctx context.Context, id string) (failure result) {
	path := "/v1/" + plan.Kind + "/" + id + "/Deposit?issued_at=" + time.Now().UTC().Format(time.RFC3339)
	deadline, _ := ctx.Deadline()
	key, pause, retryCost := client.NewKey(), 100*time.Millisecond, 0.0
	for node := rand.N(len(s.addresses)); ; node++ {
		code, wait := s.attempt(context.WithoutCancel(ctx), "http://"+s.addresses[node%len(s.addresses)]+path, key)
		switch code {
		case http.StatusOK:
			s.spend(-0.2 - retryCost)
			return answered
		case http.StatusTooManyRequests:
			retryCost = 1
		case http.StatusServiceUnavailable:
		default:
			failure = unknown
		}
		for allowed := false; !allowed; allowed = s.spend(retryCost) {
			wait += rand.N(pause)
			if wait > time.Until(deadline) {
				return failure
			}
			<-time.After(wait)
			wait, pause = 0, min(2*pause, 2*time.Second)
		}
		s.retried()
	}
}

// attempt returns the status 0 if no node has answered.
func (s *httpSender) attempt(ctx context.Context, url, key string) (code int, retryAfter time.Duration) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(`{"amount_minor": 1}`))
	if err != nil {
		return 0, 0
	}
	req.Header.Set("Idempotency-Key", key)
	req.GetBody = nil // otherwise net/http repeats a request with that header unseen
	resp, err := s.client.Do(req)
	if err != nil {
		return 0, 0
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body) // the status says enough
	seconds, _ := strconv.Atoi(resp.Header.Get("Retry-After"))
	return resp.StatusCode, time.Duration(seconds) * time.Second
}
