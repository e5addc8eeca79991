package gateway

import (
	"context"

	"writ/internal/api/auth"
)

// BatchCommand is one of the commands that have arrived together in an HTTP request.
type BatchCommand interface {
	// Execute authorizes and executes the command, and returns an error if it has no outcome.
	Execute(ctx context.Context, caller auth.Identity) error
	// Answer reports the result. It is called once, with the error of Execute or the reason why that was not called.
	Answer(err error)
}

// HoldBatch reserves the memory of a batch's request, within the tenant's share of the limit on bytes in flight. If
// it succeeds, the caller must call the returned function once.
func (s *EntityService) HoldBatch(tenant string, bytes int) (release func(), err error) {
	return s.gate.Hold(tenant, int64(bytes))
}

// RunBatch executes commands in the window of a [EntityService.SubmitStream], and returns when all are answered.
// ctx must come from [EntityService.Authenticate], which has found the given tenant.
func (s *EntityService) RunBatch(ctx context.Context, tenant string, commands []BatchCommand) {
	type job struct {
		ctx     context.Context //nolint:containedctx // on its way to a worker
		command BatchCommand
	}
	var w *window[job]
	w = newWindow(s.limits.StreamInFlight, func(j job) {
		err := s.executeBatched(j.ctx, tenant, j.command)
		w.leave()
		j.command.Answer(err)
	})
	defer w.close()
	// A larger window would only have the gate refuse the rest of the batch.
	if own := s.credentials.TenantLimits(tenant).InFlight; own > 0 && own < w.size {
		w.size, w.limit = own, "tenant.in_flight"
	}
	for _, command := range commands {
		s.Pace()
		w.start(job{w.enter(ctx), command})
	}
}

func (s *EntityService) executeBatched(ctx context.Context, tenant string, command BatchCommand) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = recovered(s.log, "batch", p)
		}
	}()
	// Authenticate each command, so that a token that is removed or moved stops working within a batch.
	id, err := s.credentials.Authenticate(ctx)
	if err == nil {
		err = id.Expect(tenant)
	}
	if err != nil {
		return err
	}
	return command.Execute(ctx, id)
}
