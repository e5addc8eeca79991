package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

// CLI runs subcommands of the program.
type CLI struct {
	Binary string
	// Credentials are those of the cluster, or nil if it is open.
	Credentials Credentials
}

// Result is what a subcommand left behind.
type Result struct {
	Stdout, Stderr []byte
	Code           int
}

// Run runs a subcommand to its end. A non-zero exit is a result, not an error.
func (c CLI) Run(ctx context.Context, args ...string) (Result, error) {
	cmd := exec.CommandContext(ctx, c.Binary, args...)
	cmd.SysProcAttr = childAttributes()
	if c.Credentials != nil {
		cmd.Env = append(os.Environ(), c.Credentials.CommandEnv(args)...)
	}
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	if _, exited := errors.AsType[*exec.ExitError](err); err != nil && !exited {
		return Result{}, fmt.Errorf("node %s: %w", args[0], err)
	}
	if ctx.Err() != nil {
		return Result{}, fmt.Errorf("node %s: %w: %s", args[0], ctx.Err(), errs.Bytes())
	}
	return Result{Stdout: out.Bytes(), Stderr: errs.Bytes(), Code: cmd.ProcessState.ExitCode()}, nil
}

// auditWait is how long an audit waits for events in flight.
const auditWait = time.Minute

// Audit runs `writ audit` against the addresses, once.
func (c CLI) Audit(ctx context.Context, addrs string) (AuditReport, error) {
	res, err := c.Run(ctx, "audit", "--addr", addrs, "--deep", "--json", "--wait", auditWait.String())
	if err != nil {
		return AuditReport{}, err
	}
	if len(res.Stdout) == 0 {
		return AuditReport{}, fmt.Errorf("audit: exit %d: %s", res.Code, res.Stderr)
	}
	report, err := parseAudit(res.Stdout)
	if err == nil && (res.Code == 0) != report.OK {
		err = fmt.Errorf("audit: exit %d, but ok is %v", res.Code, report.OK)
	}
	return report, err
}

// quickReconnect keeps a restarted node from being avoided for long.
func quickReconnect() grpc.ConnectParams {
	return grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, Jitter: 0.2, MaxDelay: 500 * time.Millisecond},
		MinConnectTimeout: 2 * time.Second,
	}
}
