// Command load sends deposits at a given rate, with Writ's Go client or with a stock client that follows the
// published recipe. The overload rows of test/soak drive it: each line of its input is a plan.Plan, which it
// answers with its plan.Counts.
//
// It uses only the public API, so that it can also be built with the last release.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	"writ/test/load/plan"
)

const entities = 1000

// generator starts calls according to its plan, and counts their results.
type generator struct {
	send     sender
	deadline time.Duration

	mu     sync.Mutex
	plan   plan.Plan
	counts plan.Counts
	due    float64 // the calls that the open loop has yet to start
	loops  int     // the callers of the closed loop
}

func main() {
	g := &generator{}
	name := flag.String("client", "writ", "writ, grpc, http, or http-close for a new connection per request")
	addresses := flag.String("addr", "", "the nodes' addresses for that client, separated by commas")
	flag.DurationVar(&g.deadline, "deadline", time.Minute, "the deadline of a call, with all of its attempts")
	flag.Parse()
	var err error
	if g.send, err = newSender(*name, strings.Split(*addresses, ","), g.retried); err != nil {
		log.Fatal(err)
	}
	go g.pace()
	for in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); ; {
		var next plan.Plan
		if in.Decode(&next) != nil || out.Encode(g.follow(next)) != nil {
			return
		}
	}
}

func (g *generator) follow(next plan.Plan) plan.Counts {
	g.mu.Lock()
	defer g.mu.Unlock()
	if next != g.plan {
		g.plan, g.due = next, 0
	}
	for ; g.loops < next.Callers; g.loops++ {
		go func() {
			for g.loopContinues() {
				g.call()
			}
		}()
	}
	return g.counts
}

func (g *generator) loopContinues() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.loops > g.plan.Callers {
		g.loops--
		return false
	}
	return true
}

// pace runs the open loop.
func (g *generator) pace() {
	last := time.Now()
	for now := range time.Tick(10 * time.Millisecond) {
		g.mu.Lock()
		for g.due += now.Sub(last).Seconds() * g.plan.Rate; g.due >= 1; g.due-- {
			go g.call()
		}
		g.mu.Unlock()
		last = now
	}
}

// retried counts a stock client's retry as part of the offered load.
func (g *generator) retried() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.counts.Offered++
	g.due = max(g.due-1, -g.plan.Rate)
}

func (g *generator) call() {
	g.mu.Lock()
	g.counts.Offered++
	g.counts.Open++
	p, id := g.plan, rand.N(entities)
	g.mu.Unlock()
	if rand.Float64() < p.Skew {
		id = 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), g.deadline)
	defer cancel()
	began := time.Now()
	result := g.send(ctx, fmt.Sprint(p.Handler, "_", id))
	g.mu.Lock()
	defer g.mu.Unlock()
	g.counts.Open--
	switch result {
	case answered:
		g.counts.Answered++
		if time.Since(began) < plan.Prompt {
			g.counts.Prompt++
		}
	case unknown:
		g.counts.Unknown++
	case refused:
	}
}
