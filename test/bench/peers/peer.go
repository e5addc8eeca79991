package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"writ/base/testutil"
)

// peer measures the service on a store, whose servers start starts. Its CPU time leaves out the events that
// the relay has not applied when the load ends, which is in the peer's favor.
func peer(name string, start func(*run) (endpoints []string, err error)) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (figures, error) {
		endpoints, err := start(r)
		if err != nil {
			return figures{}, err
		}
		address := r.address()
		if err := r.startChild(nil, append([]string{"service", name, address}, endpoints...)...); err != nil {
			return figures{}, err
		}
		if err := awaitPort(ctx, address); err != nil {
			return figures{}, err
		}
		conn, err := dial(ctx, address)
		if err != nil {
			return figures{}, err
		}
		l := newLoad(r, payload)
		return l.all(ctx, serviceCaller{conn}, func() error {
			return testutil.Poll(ctx, "wait for the relay", func(ctx context.Context) error { return check(ctx, conn, l.done) })
		})
	}
}

// dial returns a gRPC connection, which lasts until ctx ends. Without options, it has default settings and no TLS.
func dial(ctx context.Context, address string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	defaults := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy()}
	conn, err := grpc.NewClient("passthrough:///"+address, append(defaults, options...)...)
	if err == nil {
		context.AfterFunc(ctx, func() { _ = conn.Close() })
	}
	return conn, err
}

func awaitPort(ctx context.Context, address string) error {
	return testutil.Poll(ctx, "connect", func(context.Context) error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// serviceCaller makes unary gRPC calls to the service.
type serviceCaller struct{ conn *grpc.ClientConn }

func (s serviceCaller) execute(ctx context.Context, c command) (tally, error) {
	return s.call(ctx, "/peers/Execute", c)
}

func (s serviceCaller) read(ctx context.Context, account int) (tally, error) {
	return s.call(ctx, "/peers/Read", binary.LittleEndian.AppendUint32(nil, uint32(account)))
}

func (s serviceCaller) call(ctx context.Context, method string, in []byte) (tally, error) {
	out, err := invoke(ctx, s.conn, method, in)
	if err != nil {
		return tally{}, err
	}
	return tallyOf(out), nil
}

// check passes if every command has had one effect on an account, and one on a statement.
func check(ctx context.Context, conn *grpc.ClientConn, done tally) error {
	out, err := invoke(ctx, conn, "/peers/Audit", nil)
	var got audit
	if err := cmp.Or(err, json.Unmarshal(out, &got)); err != nil {
		return fmt.Errorf("audit: %w", err)
	}
	if want := (audit{Accounts: done, Statements: done, Keys: 2 * done.Count}); got != want {
		return fmt.Errorf("audit: the store holds %+v, want %+v", got, want)
	}
	return nil
}
