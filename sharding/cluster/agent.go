package cluster

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// AgentConfig configures [NewAgent].
type AgentConfig struct {
	Registrar  *Registrar
	Controller *Controller
	Reconciler *Reconciler
	// Interval is how often the agent calls Step on the Registrar, the Controller and the Reconciler, unless
	// [Agent.Poke] requests a step earlier. The default is one second.
	Interval time.Duration
	Logger   *slog.Logger
}

// Agent runs a node's three loops of cluster management: the [Registrar], the [Controller] and the
// [Reconciler]. It starts once the node's replica of the meta group is open. Each loop has its own goroutine,
// so that none waits for another.
type Agent struct {
	config AgentConfig
	pokes  []chan struct{}
}

const (
	agentInterval = time.Second
	// The agent slows down when it is idle. After calmSteps consecutive steps with no work, no error and no
	// call of Poke, it multiplies its interval by calmIntervals. That saves traffic, because each step of the
	// controller asks all nodes about their replicas.
	calmSteps, calmIntervals = 10, 3
	// agentBusyInterval is the shorter pause that the agent uses when a step reports that more work may
	// remain.
	agentBusyInterval = 20 * time.Millisecond
)

// NewAgent makes an agent.
func NewAgent(c AgentConfig) *Agent {
	if c.Interval <= 0 {
		c.Interval = agentInterval
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	a := &Agent{config: c}
	for range a.steps() {
		a.pokes = append(a.pokes, make(chan struct{}, 1))
	}
	return a
}

type stepFunc func(context.Context) (more bool, err error)

func (a *Agent) steps() []stepFunc {
	return []stepFunc{a.config.Registrar.Step, a.config.Controller.Step, a.config.Reconciler.Step}
}

// Run calls the Step methods of the [Registrar], the [Controller] and the [Reconciler] repeatedly, each in
// its own goroutine, until the context ends. It returns when all three have stopped.
func (a *Agent) Run(ctx context.Context) {
	var group sync.WaitGroup
	for i, step := range a.steps() {
		group.Go(func() { a.loop(ctx, a.pokes[i], step) })
	}
	group.Wait()
	a.config.Reconciler.checks.Wait()
}

// Poke makes the agent's loops run their next step now. Call it when the meta state, a leader or the
// membership has changed. It never blocks, and several calls may cause only one step.
func (a *Agent) Poke() {
	for _, poke := range a.pokes {
		select {
		case poke <- struct{}{}:
		default:
		}
	}
}

// State describes what the node's cluster management is waiting for, or returns "" if there is nothing.
func (a *Agent) State() string {
	var list []string
	for _, s := range []string{a.config.Registrar.State(), a.config.Controller.State(), a.config.Reconciler.State()} {
		if s != "" {
			list = append(list, s)
		}
	}
	return strings.Join(list, "; ")
}

// Refused says why the node is not in the registry, or returns "" if it is.
func (a *Agent) Refused() string { return a.config.Registrar.State() }

func (a *Agent) loop(ctx context.Context, poke <-chan struct{}, step stepFunc) {
	for calm := 0; ; calm++ {
		more, err := step(ctx)
		if err != nil && ctx.Err() == nil {
			a.config.Logger.Debug("cluster step", slog.Any("error", err))
		}
		next := a.config.Interval
		switch {
		case more:
			next, calm = agentBusyInterval, 0
		case err != nil:
			calm = 0
		case calm >= calmSteps:
			next *= calmIntervals
		}
		timer := time.NewTimer(next)
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-poke:
			calm = 0
			timer.Stop()
		case <-timer.C:
		}
	}
}

// ReconciledVersion returns a version of the meta state. This node has finished every transfer of leadership
// that it began under an older version.
func (a *Agent) ReconciledVersion() uint64 { return a.config.Reconciler.reconciled.Load() }

// Transfers counts this node's attempts to transfer the leadership of a shard.
func (a *Agent) Transfers() TransferCounts { return a.config.Reconciler.transfers.count() }
