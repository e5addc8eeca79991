package mirror

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/syncutil"
	"writ/internal/tools/adminclient"
)

const (
	minBackoff, maxBackoff = 100 * time.Millisecond, 2 * time.Second
	// logEvery is the time between two log lines about one series of failures.
	logEvery = time.Minute
)

// setupError is an error that waiting does not fix.
type setupError struct{ error }

// needsOperator reports whether an error is about credentials, permissions, names or versions.
func needsOperator(err error) bool {
	_, setup := errors.AsType[*setupError](err)
	code := status.Code(err)
	return setup || hasCode(err, "28", "3D", "42501") || isPoolerRefusal(err) ||
		code == codes.Unauthenticated || code == codes.PermissionDenied || code == codes.InvalidArgument || code == codes.Unimplemented
}

// failures paces the retries of one task.
type failures struct {
	// worked is set once the task has succeeded. From then on, it outlasts every error but a change of its tenant.
	worked        bool
	since, logged time.Time
}

// await waits before the next attempt, or returns the error if there should be none.
func (f *failures) await(ctx context.Context, err error, log *slog.Logger, cfg Config) error {
	if err := f.note(err, log, cfg); err != nil {
		return err
	}
	syncutil.Sleep(ctx, min(max(minBackoff, time.Since(f.since)/2), maxBackoff))
	return nil
}

// note is like await, but does not wait.
func (f *failures) note(err error, log *slog.Logger, cfg Config) error {
	if f.since.IsZero() {
		f.since = time.Now()
	}
	if (!f.worked && needsOperator(err)) || adminclient.TenantChanged(err) || (cfg.Once && time.Since(f.since) > cfg.Timeout) {
		return err
	}
	if time.Since(f.logged) > logEvery {
		f.logged = time.Now()
		log.Warn("waiting, and trying again", slog.Any("error", err))
	}
	return nil
}

// end notes a success.
func (f *failures) end(log *slog.Logger) {
	if !f.since.IsZero() {
		log.Info("working again", slog.Duration("after", time.Since(f.since).Round(time.Millisecond)))
	}
	*f = failures{worked: true}
}
