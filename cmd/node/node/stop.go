package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"writ/connectors"
)

// These are the timeouts of the steps of a graceful stop.
const (
	sinkCallsTimeout = connectors.DefaultTimeout + time.Second
	transferTimeout  = 2 * time.Second
	inFlightTimeout  = 4 * time.Second
	leaveTimeout     = time.Second
	// afterSinkCalls is the time that the wait for sinks leaves for the other steps.
	afterSinkCalls = 8 * time.Second
)

// ErrUnfinished is wrapped by the error of a Stop that ran out of time. It is still safe to exit the process:
// all acknowledged writes are synced in the log, and the next start replays those that are missing from the
// shard files.
var ErrUnfinished = errors.New("the stop did not finish in time")

// Stop shuts the node down gracefully. It marks the node as not ready, lets its calls to sinks finish for as long as
// the context's deadline allows (see [Node.FinishSinkCalls]), transfers its leaderships, finishes
// the requests in progress, leaves gossip and closes the files. It may be called several times; each call waits
// for the same shutdown until its own context ends. If Stop returns ErrUnfinished, the node must not be
// started again in this process.
func (n *Node) Stop(ctx context.Context) error {
	n.stopOnce.Do(func() {
		n.stopped = make(chan struct{})
		go func() { // run in a goroutine, because the stop never finishes if a disk hangs
			defer close(n.stopped)
			n.stopErr = n.stop(ctx)
		}()
	})
	select {
	case <-n.stopped:
		return n.stopErr
	case <-ctx.Done():
		return fmt.Errorf("%w, while %s", ErrUnfinished, n.stopping())
	}
}

// These constants name the steps of a stop that can be slow. If Stop times out, its error includes the name
// of the current step.
const (
	stepSinks    = "finishing calls to sinks"
	stepTransfer = "transferring leaderships"
	stepCalls    = "finishing calls in progress"
	stepGossip   = "leaving gossip"
	stepFiles    = "closing files"
)

// stopping describes the current step of the stop.
func (n *Node) stopping() string {
	step, _ := n.step.Load().(string)
	p := n.local.Parts()
	if step != stepFiles || p == nil {
		return step
	}
	if open := p.Host.Unclosed(); len(open) > 0 {
		return fmt.Sprintf("%s: shards %v are not flushed; the next start replays them from the log", step, open)
	}
	return step
}

// FinishSinkCalls is the first step of [Node.Stop], which must follow. It marks the node as not ready, starts no more
// calls to sinks, and hands its shards over. It then waits up to 31 seconds until the running calls of all shards in which
// it votes are committed. Call it to give that wait a context of its own.
func (n *Node) FinishSinkCalls(ctx context.Context) { n.finishSinkCalls(ctx, false) }

// FinishAllSinkCalls takes the place of [Node.FinishSinkCalls] if the whole cluster stops. It hands no shard over.
func (n *Node) FinishAllSinkCalls(ctx context.Context) { n.finishSinkCalls(ctx, true) }

func (n *Node) finishSinkCalls(ctx context.Context, all bool) {
	if !n.step.CompareAndSwap(nil, stepSinks) {
		return
	}
	n.local.BeginStop()
	n.healthDue.Reset(0)
	n.log.Info("stopping")
	if !n.sinks.Any() && len(n.local.OwnAttempts().GetAttempts()) == 0 {
		return
	}
	n.workers.RenewPromises()
	ctx, cancel := context.WithTimeout(ctx, sinkCallsTimeout)
	defer cancel()
	n.local.FinishSinkCalls(ctx, n.peers.OwnAttempts, !all)
}

func (n *Node) stop(ctx context.Context) error {
	patience := sinkCallsTimeout
	if deadline, ok := ctx.Deadline(); ok {
		patience = max(time.Until(deadline)-afterSinkCalls, time.Until(deadline)/3)
	}
	sinks, endSinks := context.WithTimeout(ctx, patience)
	n.FinishSinkCalls(sinks)
	endSinks()
	n.step.Store(stepTransfer)
	transfers, endTransfers := context.WithTimeout(ctx, transferTimeout)
	n.local.HandOver(transfers)
	endTransfers()
	n.step.Store(stepCalls)
	n.catalog.Stop()
	calls, cancel := context.WithTimeout(ctx, inFlightTimeout)
	defer cancel()
	var drained sync.WaitGroup
	drained.Go(func() { n.web.drain(calls) })
	n.server.Shutdown(calls)
	drained.Wait()
	_ = n.auditLog.Flush(calls) // ignore the error, because the entries are also in the node's own log
	n.step.Store(stepGossip)
	if err := n.local.Gossip.Leave(leaveTimeout); err != nil {
		// Only warn, because the other nodes will detect the stop anyway, as a failure.
		n.log.Warn("cannot announce the stop by gossip", slog.Any("error", err))
	}
	n.cancel()
	n.step.Store(stepFiles)
	closed := n.local.Parts()
	// Close the files without a deadline. If the caller's deadline passes, Stop returns, but the closing
	// continues.
	unbounded := context.WithoutCancel(ctx)
	err := n.close(unbounded)
	n.wg.Wait()
	// If the node joined its cluster during this stop, joining has opened components that n.close may have
	// missed. Close them now.
	if p := n.local.Parts(); p != nil && closed == nil {
		err = errors.Join(err, p.Close(unbounded))
	}
	n.log.Info("stopped")
	return err
}

// close closes all components that are open.
func (n *Node) close(ctx context.Context) error {
	var errs []error
	n.web.close()
	n.workers.Close()
	if p := n.local.Parts(); p != nil {
		errs = append(errs, p.Close(ctx))
	}
	if n.sinks != nil {
		n.sinks.Close()
	}
	if n.pool != nil {
		errs = append(errs, n.pool.Close())
	}
	if n.local.Gossip != nil {
		errs = append(errs, n.local.Gossip.Close())
	}
	for _, l := range []net.Listener{n.listeners.grpc, n.listeners.http, n.listeners.raft} {
		if l != nil {
			_ = l.Close() // its server may have closed it
		}
	}
	if n.tracing != nil {
		n.tracing.Close(ctx)
	}
	if n.crashLog != nil {
		n.crashLog.Close() // close the crash journal before Identity.Close unlocks the data directory
	}
	if n.local.Identity != nil {
		errs = append(errs, n.local.Identity.Close())
	}
	return errors.Join(errs...)
}
