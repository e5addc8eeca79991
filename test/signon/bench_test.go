package signon

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/client"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/issuer"
)

// startQuiet starts the node of a benchmark, which ignores b.N.
func startQuiet(b *testing.B) *cluster {
	b.Helper()
	if os.Getenv("WRIT_LONG") == "" {
		b.Skip("it runs for a fixed time: set WRIT_LONG")
	}
	return start(b, 1, issuer.Options{}, func(cfg *node.Config) { cfg.Logger = slog.New(slog.DiscardHandler) })
}

// typicalToken returns a token of about 1,200 bytes, which is usual for Keycloak.
func (c *cluster) typicalToken(subject string) string {
	return c.issuer.Token(subject, time.Hour, issuer.Claims{"groups": "shop", "padding": strings.Repeat("x", 600)})
}

// rate returns the commands per second that 32 callers reach while a function runs.
func (c *cluster) rate(through *client.Client, during func()) float64 {
	var (
		callers  sync.WaitGroup
		stop     atomic.Bool
		answered atomic.Int64
	)
	began := time.Now()
	for i := range 32 {
		callers.Go(func() {
			for !stop.Load() {
				if err := c.sign(through, fmt.Sprint(i)); err != nil {
					c.tb.Error(err)
					return
				}
				answered.Add(1)
			}
		})
	}
	during()
	stop.Store(true)
	callers.Wait()
	return float64(answered.Load()) / time.Since(began).Seconds()
}

// inTurns measures each side once per round. It reverses their order in every other round, so that a drift in the
// machine's speed affects all alike.
func inTurns(rounds int, sides ...func(round int) float64) (rates [][]float64) {
	rates = make([][]float64, len(sides))
	for round := range rounds {
		for i := range sides {
			if round%2 == 1 {
				i = len(sides) - 1 - i
			}
			rates[i] = append(rates[i], sides[i](round))
		}
	}
	return rates
}

// compare prints the median and the quartiles of the ratios of two sides within each round.
func compare(b *testing.B, what string, rates, control []float64, target string) {
	b.Helper()
	var ratios []float64
	for round, rate := range rates {
		ratios = append(ratios, rate/control[round])
	}
	quartile := func(values []float64, n int) float64 { return slices.Sorted(slices.Values(values))[n*len(values)/4] }
	b.Logf("%s: %.0f against %.0f commands/s, ratio %.3f (quartiles %.2f and %.2f), target %s",
		what, quartile(rates, 2), quartile(control, 2), quartile(ratios, 2), quartile(ratios, 1), quartile(ratios, 3), target)
}

// BenchmarkTokenRate compares the rate of commands with an issuer's token and with a static one.
func BenchmarkTokenRate(b *testing.B) {
	c := startQuiet(b)
	for _, unary := range []bool{false, true} {
		config := c.Credentials.Client(c.Addresses("n1").GRPC)
		config.Unary = unary
		var sides []func(int) float64
		for _, token := range []string{c.typicalToken("alice"), config.Token} {
			config.Token = token
			through, err := client.New(config)
			noError(b, err)
			b.Cleanup(func() { _ = through.Close() })
			c.rate(through, func() { c.pass(500 * time.Millisecond) }) // warms up
			sides = append(sides, func(int) float64 { return c.rate(through, func() { c.pass(50 * time.Millisecond) }) })
		}
		rates := inTurns(100, sides...)
		compare(b, fmt.Sprintf("issuer's against static token, unary=%t", unary), rates[0], rates[1], "0.95")
	}
}

// BenchmarkTokenFlood measures a caller's rate while ten thousand different tokens arrive. The controls make the same
// calls at the same times with static tokens, so the ratio is the cost of the tokens, and not that of the calls.
func BenchmarkTokenFlood(b *testing.B) {
	const (
		rounds, perRound = 40, 250
		gap              = time.Millisecond
		// slice includes the 100 ms for which a node may delay the last token, so that all sides take equally long.
		slice = perRound*gap + 100*time.Millisecond
	)
	c := startQuiet(b)
	c.Credentials.Expect("call refused")
	var good, forged, static, unknown []string
	known := c.Credentials.Client().Token
	for i := range rounds * perRound {
		token := c.typicalToken(fmt.Sprint("user-", i))
		// With the signature of another, a token is refused only by the last and slowest check.
		signer := c.typicalToken("nobody")
		good = append(good, token)
		forged = append(forged, token[:strings.LastIndexByte(token, '.')]+signer[strings.LastIndexByte(signer, '.'):])
		static = append(static, known)
		unknown = append(unknown, rand.Text()+strings.ReplaceAll(token, ".", "-")[26:])
	}
	caller, security := c.client("n1", c.typicalToken("alice")), nodev1.NewSecurityServiceClient(c.dial("n1"))
	call := func(ctx context.Context, token string, want codes.Code) {
		if _, err := security.WhoAmI(bearing(ctx, token), &nodev1.WhoAmIRequest{}); status.Code(err) != want {
			b.Errorf("got %v, want %v", err, want)
		}
	}
	beside := func(tokens []string, want codes.Code) func(int) float64 {
		return func(round int) float64 {
			return c.rate(caller, func() {
				var calls sync.WaitGroup
				began := time.Now()
				for i, token := range tokens[round*perRound:][:perRound] {
					c.pass(time.Until(began.Add(time.Duration(i) * gap)))
					calls.Go(func() { call(b.Context(), token, want) })
				}
				calls.Wait()
				c.pass(time.Until(began.Add(slice)))
			})
		}
	}
	alone := func(int) float64 { return c.rate(caller, func() { c.pass(slice) }) }
	call(b.Context(), known, codes.OK) // connects
	alone(0)                           // warms up
	rates := inTurns(rounds,
		beside(good, codes.OK), beside(static, codes.OK), alone, beside(unknown, codes.Unauthenticated), beside(forged, codes.Unauthenticated))
	compare(b, "beside good tokens, against a static one", rates[0], rates[1], "0.9")
	compare(b, "beside forged tokens, against unknown static ones", rates[4], rates[3], "0.9")
	compare(b, "beside good tokens, against no other calls", rates[0], rates[2], "none")
	compare(b, "beside forged tokens, against no other calls", rates[4], rates[2], "none")
}
