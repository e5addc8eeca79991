package pgdial

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// The addresses are never dialed. Any other one than these two is silent.
const primary, standby = "127.0.0.1", "127.0.0.2"

// serve lets the driver log in at the primary, and refuses it at the standby.
func serve(conn net.Conn, host string) {
	defer func() { _ = conn.Close() }()
	backend := pgproto3.NewBackend(conn, conn)
	_, _ = backend.ReceiveStartupMessage() // the driver reports a failure
	if host == primary {
		backend.Send(&pgproto3.AuthenticationOk{})
		backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	} else {
		backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "57P03"})
	}
	_ = backend.Flush()
	_, _ = io.Copy(io.Discard, conn)
}

func TestHostsAreRacedWhenTheyAreDialed(t *testing.T) {
	const raced = 250 * time.Millisecond
	names := map[string][]string{
		"primary": {primary}, "standby": {standby}, "dead": {"127.0.0.3", "127.0.0.4"},
		"half": {"127.0.0.5", primary}, "both": {standby, primary},
	}
	for hosts, want := range map[string]time.Duration{
		"primary,dead,dead": 0, "half,dead": raced, "standby,half": raced, "both": 0, "dead,primary": hostTimeout,
	} {
		synctest.Test(t, func(t *testing.T) {
			config, err := pgconn.ParseConfig("postgres://user@" + hosts + "/db?sslmode=disable")
			if err != nil {
				t.Fatal(err)
			}
			var serving sync.WaitGroup
			defer serving.Wait()
			config.LookupFunc = func(_ context.Context, host string) ([]string, error) { return names[host], nil }
			config.DialFunc = func(ctx context.Context, _, address string) (net.Conn, error) {
				host, _, _ := net.SplitHostPort(address)
				if !slices.Contains([]string{primary, standby}, host) {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				near, far := net.Pipe()
				serving.Go(func() { serve(far, host) })
				return near, nil
			}
			Configure(config)
			began := time.Now()
			conn, err := pgconn.ConnectConfig(t.Context(), config)
			if took := time.Since(began); err != nil || took != want {
				t.Fatalf("%s: %v after %v, want %v", hosts, err, took, want)
			}
			_ = conn.Close(t.Context())
		})
	}
}
