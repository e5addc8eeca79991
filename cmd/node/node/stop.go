package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"
)

// How an orderly stop shares out its time.
const (
	handOverTimeout = 2 * time.Second
	inFlightTimeout = 4 * time.Second
	leaveTimeout    = time.Second
)

// ErrUnfinished is wrapped by the error of a Stop that ran out of time. The process
// may end all the same: what is acknowledged is synced in the log, and the next start
// replays what did not get into the files.
var ErrUnfinished = errors.New("the stop did not finish in time")

// Stop ends the node in order: not ready, leaderships handed over, calls in
// progress finished, gossip left, files closed. It may be called more than once;
// all calls wait for the same stop, each for its own time. After ErrUnfinished
// the node must not be started again in this process.
func (n *Node) Stop(ctx context.Context) error {
	n.stopOnce.Do(func() {
		n.stopped = make(chan struct{})
		go func() { // ends when everything has; a hanging disk may keep it for good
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

// The steps of a stop that may take their time.
const (
	stepHandOver = "handing over leaderships"
	stepCalls    = "finishing calls in progress"
	stepGossip   = "leaving gossip"
	stepFiles    = "closing files"
)

// stopping says what a stop is doing.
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

func (n *Node) stop(ctx context.Context) error {
	n.local.BeginStop()
	n.healthDue.Reset(0)
	n.log.Info("stopping")
	n.step.Store(stepHandOver)
	transfers, endTransfers := context.WithTimeout(ctx, handOverTimeout)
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
	_ = n.auditLog.Flush(calls) // the node's log has them anyway
	n.step.Store(stepGossip)
	if err := n.local.Gossip.Leave(leaveTimeout); err != nil {
		// Nobody heard; they will notice.
		n.log.Warn("cannot announce the stop by gossip", slog.Any("error", err))
	}
	n.cancel()
	n.step.Store(stepFiles)
	closed := n.local.Parts()
	unbounded := context.WithoutCancel(ctx) // whoever waits gives up by itself
	err := n.close(unbounded)
	n.wg.Wait()
	if p := n.local.Parts(); p != nil && closed == nil { // opened meanwhile
		err = errors.Join(err, p.Close(unbounded))
	}
	n.log.Info("stopped")
	return err
}

// close ends whatever is open.
func (n *Node) close(ctx context.Context) error {
	var errs []error
	n.web.close()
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
	if n.journal != nil {
		n.journal.Close() // before another process may have the directory
	}
	if n.local.Identity != nil {
		errs = append(errs, n.local.Identity.Close())
	}
	return errors.Join(errs...)
}
