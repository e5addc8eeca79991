// Command load sends deposits at a given rate, with Writ's Go client or with a stock client that follows the
// published recipe. The overload rows of test/bench/soak drive it: each line of its input is a plan.Plan, which it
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
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"writ/test/bench/load/plan"
)

const entities = 1000

// generator starts calls according to its plan, and counts their results.
type generator struct {
	send     sender
	deadline time.Duration

	// These fields need no lock, at which a hundred thousand calls would queue.
	plan                                               atomic.Pointer[plan.Plan]
	started, retries, answered, prompt, unknown, ended atomic.Int64
	// paced counts the retries of Writ's client, which has a budget for them. They are not offered load.
	paced atomic.Int64
}

func main() {
	g := &generator{}
	name := flag.String("client", "writ", "writ, grpc, http, or http-close, which opens a connection per request")
	addresses := flag.String("addr", "", "the nodes' addresses for that client, separated by commas")
	flag.DurationVar(&g.deadline, "deadline", time.Minute, "the deadline of a call, with all of its attempts")
	flag.Parse()
	var err error
	if g.send, err = newSender(*name, strings.Split(*addresses, ","), func() { g.retries.Add(1) }, func() { g.paced.Add(1) }); err != nil {
		log.Fatal(err)
	}
	debug.SetGCPercent(300) // each collection scans the stacks of all open calls
	g.plan.Store(&plan.Plan{})
	go g.pace()
	for in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); ; {
		var next plan.Plan
		if in.Decode(&next) != nil || out.Encode(g.follow(next)) != nil {
			return
		}
	}
}

func (g *generator) follow(next plan.Plan) plan.Counts {
	if next != *g.plan.Load() {
		g.plan.Store(&next)
		for range next.Callers {
			go func() {
				for g.plan.Load() == &next {
					g.call(next)
				}
			}()
		}
	}
	ended := g.ended.Load() // first, so that no call is missing from both the open and the answered ones
	return plan.Counts{
		Answered: float64(g.answered.Load()), Prompt: float64(g.prompt.Load()), Unknown: float64(g.unknown.Load()),
		Offered: float64(g.started.Load() + g.retries.Load()), Open: float64(g.started.Load() - ended),
		Repeated: float64(g.retries.Load() + g.paced.Load()),
	}
}

// pace runs the open loop. Each retry of a stock client replaces a new call.
func (g *generator) pace() {
	var due float64
	var counted int64
	last := time.Now()
	for range time.Tick(10 * time.Millisecond) {
		p, now, retries := *g.plan.Load(), time.Now(), g.retries.Load()
		due = max(due+now.Sub(last).Seconds()*p.Rate-float64(retries-counted), -p.Rate)
		for last, counted = now, retries; due >= 1; due-- {
			go g.call(p)
		}
	}
}

func (g *generator) call(p plan.Plan) {
	g.started.Add(1)
	defer g.ended.Add(1)
	id := rand.N(entities)
	if rand.Float64() < p.Skew {
		id = 0
	}
	ctx, cancel := context.WithTimeout(context.Background(), g.deadline)
	defer cancel()
	began := time.Now()
	switch g.send(ctx, fmt.Sprint(p.Handler, "_", id)) {
	case answered:
		g.answered.Add(1)
		if time.Since(began) < plan.Prompt {
			g.prompt.Add(1)
		}
	case unknown:
		g.unknown.Add(1)
	case refused:
	}
}
