package combined

import (
	"errors"
	"slices"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/test/check"
	v1 "writ/test/proto/writ/combined/v1"
)

// A dense seed looks for races. It lasts only seconds, in which leaders change again and again, and each node has
// clients that hardly pause. They stay with their node, so a leader that is isolated or has just thawed gets calls.

// localTimeout is how long the client of a node waits for it.
const localTimeout = 400 * time.Millisecond

// denseActions returns the actions of dense seeds. None of them makes the driver wait.
func denseActions() []action {
	return slices.DeleteFunc(allActions(), func(a action) bool {
		return !slices.Contains([]string{
			"kill a node", "kill all nodes", "crash a node at its work", "freeze a node", "stall a disk", "isolate a node",
			"break a link", "slow a node's links", "refuse steps", "split a shard", "move a shard",
		}, a.name)
	})
}

// runDense performs the steps of a dense plan.
func (w *world) runDense(steps []step) {
	clients := []func(*user){w.application.watchChanges}
	for _, m := range w.nodes {
		c := w.newClient(0, m.address(grpcPort))
		send := func(u *user) {
			if !m.deposed {
				w.application.sendLocally(u, c)
			}
		}
		// Reads do not wait for each other, so that a node finds several of them when it thaws.
		read := func(u *user) { w.operations.Go(func() { w.application.readLocally(u, c) }) }
		clients = append(clients, send, read)
	}
	stop := w.runClients(clients, 150*time.Millisecond)
	for _, s := range steps {
		r := random(w.seed, "step", s.number)
		if pause := between(r, 0, time.Second); r.IntN(2) == 0 {
			w.depose(w.victim(r), pause)
		} else {
			w.pass(pause)
		}
		w.perform(s, r)
		if w.pass(between(r, 200*time.Millisecond, 4*time.Second)); r.IntN(4) > 0 {
			w.endFaults()
		}
	}
	w.endFaults()
	w.pass(2 * time.Second)
	stop()
}

// depose isolates a node for a while, and resets its connections at the other nodes. They elect new leaders at once,
// while the node still believes that it leads. After a silent fault, it would step down at about the same time.
// Its client sends no commands meanwhile, because reads would wait behind them.
func (w *world) depose(m *machine, duration time.Duration) {
	w.describe("%s is deposed for %v", m.name, duration)
	heal := w.network.Cut(w.linksOf(m, "send or receive")...)
	w.network.Reset(w.linksOf(m, "send")...)
	m.deposed = true
	w.inject(faulty, duration, func() { heal(); m.deposed = false }, m)
	w.pass(duration)
}

// sendLocally sends a command to a node. It leaves the balance alone, because many of these commands have an unknown
// outcome, and the check of linearizability would try every subset of them.
func (a *application) sendLocally(u *user, c *client.Client) {
	q := a.newCommand(a.anyEntity(u.Rand, tenants()[0]), pick(u.Rand, "c", plainPrefix, plainPrefix), 0)
	a.w.submitTo(c, q, localTimeout)
	if q.verdict == check.Executed && u.IntN(10) == 0 {
		a.reuseKey(c, q)
	}
	a.send(q, 0)
}

// reuseKey sends another command under the key of one that has just been executed.
func (a *application) reuseKey(c *client.Client, q *request) {
	ctx, cancel := a.w.as(q.Tenant, localTimeout)
	defer cancel()
	_, err := c.Submit(ctx, q.Kind, q.ID, q.cause, a.newCommand(q.Ref, plainPrefix, 0).command, client.SubmitOptions{IssuedAt: q.issuedAt})
	if failure, ok := errors.AsType[*client.Error](err); !ok {
		a.w.report(violated("a reused key is refused", "another command with the key of %v has got the error %v", q, err))
	} else if failure.Reason == client.ReasonKeyReused {
		a.w.count(keyReused)
	}
}

// readLocally reads an entity from a node. A stale read may be old, but must be committed and have its min_version.
func (a *application) readLocally(u *user, c *client.Client) {
	a.mu.Lock()
	ref := a.recentEntity(u.Rand)
	h, options := a.entities[ref], client.ReadOptions{Stale: u.IntN(4) == 0}
	floor := h.latest
	if options.Stale {
		floor = nil
	}
	if options.Stale && !h.kind.deletes && u.IntN(2) == 0 {
		options.MinVersion, floor = h.version, h.versioned
	}
	a.mu.Unlock()
	ctx, cancel := a.w.as(ref.Tenant, localTimeout)
	defer cancel()
	read, err := c.Read(ctx, ref.Kind, ref.ID, options)
	if a.w.checkFinal("a read", err); err != nil {
		return
	}
	a.w.count("reads from one node")
	a.mu.Lock()
	defer a.mu.Unlock()
	if s := a.observe(ref, recordOf(read.State), floor); read.Version > h.version {
		h.version, h.versioned = read.Version, s
	}
}

// watchChanges follows the change stream of the first kind for a few seconds. Its states must be committed and in
// order. Once it has caught up, it must have shown what was confirmed before it began.
func (a *application) watchChanges(u *user) {
	k, tenant := a.all[0], tenants()[0]
	floors, shown := make([]*handlerRun, population), map[string]*handlerRun{}
	a.mu.Lock()
	for i := range floors {
		floors[i] = a.entities[entity.Ref{Tenant: tenant, Kind: k.name, ID: idOf(i)}].latest
	}
	a.mu.Unlock()
	ctx, cancel := a.w.as(tenant, between(u.Rand, time.Second, 10*time.Second))
	defer cancel()
	for changes, err := range client.Watch(ctx, a.w.client, entity.Name[*v1.Record](k.name), client.WatchOptions{Existing: true}) {
		a.w.checkFinal("a change stream", err)
		a.mu.Lock()
		for _, e := range changes.Entities {
			shown[e.ID] = a.observe(entity.Ref{Tenant: tenant, Kind: k.name, ID: e.ID}, e.State, shown[e.ID])
		}
		for i, floor := range floors {
			if changes.CaughtUp && floor != nil && !shown[idOf(i)].follows(floor) {
				a.w.report(violated("a change stream that has caught up lacks nothing", "it has shown %v, and not %v", shown[idOf(i)], floor))
			}
		}
		a.mu.Unlock()
	}
}
