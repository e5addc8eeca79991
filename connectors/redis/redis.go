// Package redis is the connector "redis": it adds events to a stream.
//
// Redis is a destination, not a boundary: in a crash or a failover it may lose what it has
// acknowledged, and Writ does not send that again.
package redis

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strconv"

	"writ/connectors"
)

// script adds an entry unless the lane has got that far. It runs as one step, so a stream
// can be shared by lanes, and be trimmed, and still takes no event twice.
const script = `
if (redis.call('HGET', KEYS[2], ARGV[1]) or '') >= ARGV[2] then return 0 end
redis.call('XADD', KEYS[1], unpack(ARGV, 3))
redis.call('HSET', KEYS[2], ARGV[1], ARGV[2])
return 1`

const connectionsMax = 8

type adder struct {
	Server    connectors.Address  `json:"server" need:"its address, such as redis:6379"`
	Stream    connectors.Template `json:"stream" need:"the key of the stream"`
	MaxLength int                 `json:"max_length"`
	Database  int                 `json:"database"`
	TLS       bool                `json:"tls"`
	User      string              `json:"user"`
	Password  connectors.Secret   `json:"password"`
	Timeout   connectors.Duration `json:"timeout"`

	secrets connectors.Secrets
	idle    chan *conn // nil is leave to dial
}

// Open implements [connectors.Open].
func Open(settings []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	a := &adder{secrets: secrets, idle: make(chan *conn, connectionsMax)}
	switch err := connectors.Decode(settings, a); {
	case err != nil:
		return nil, err
	case a.MaxLength < 0 || a.Database < 0:
		return nil, errors.New(`"max_length" and "database" may not be negative`)
	case a.User != "" && a.Password == "":
		return nil, errors.New(`"user" needs "password"`)
	}
	for range connectionsMax {
		a.idle <- nil
	}
	return a, nil
}

func (a *adder) Promise() connectors.Promise {
	return connectors.Promise{
		Timeout:    a.Timeout.Or(connectors.DefaultTimeout),
		Target:     fmt.Sprintf("stream %s at %s", a.Stream, a.Server),
		Duplicates: "Redis stops duplicates, but may lose what it has acknowledged: it is a destination, not a boundary",
		Secrets:    connectors.Names(a.Password),
	}
}

func (a *adder) dial(ctx context.Context) (*conn, error) {
	password, err := a.Password.Read(a.secrets)
	if err != nil {
		return nil, err
	}
	socket, err := a.Server.Dial(ctx, a.TLS)
	if err != nil {
		return nil, err
	}
	c := &conn{socket, bufio.NewReader(socket)}
	if a.User != "" {
		_, err = c.do(ctx, "AUTH", a.User, password)
	} else if password != "" {
		_, err = c.do(ctx, "AUTH", password)
	}
	if err == nil {
		_, err = c.do(ctx, "SELECT", strconv.Itoa(a.Database))
	}
	if err != nil {
		_ = c.Close()
		return nil, errors.New(connectors.Redact(err.Error(), password))
	}
	return c, nil
}

func (a *adder) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	var c *conn
	select {
	case c = <-a.idle:
		defer func() { a.idle <- c }()
	case <-ctx.Done():
		return []connectors.Result{connectors.Trouble.Because("all %d connections are busy", connectionsMax)}
	}
	if c != nil {
		// After a restart of Redis every idle connection is dead, and would cost an attempt.
		if _, err := c.do(ctx, "PING"); err != nil {
			_, c = c.Close(), nil
		}
	}
	if c == nil {
		var err error
		if c, err = a.dial(ctx); err != nil {
			return []connectors.Result{connectors.Trouble.Because("no connection: %v", err)}
		}
	}
	return connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result {
		added, err := c.do(ctx, a.command(e)...)
		if err == nil && added == "0" {
			return connectors.Result{Outcome: connectors.Replayed}
		} else if err == nil {
			return connectors.Result{Outcome: connectors.Taken}
		}
		_, c = c.Close(), nil // also after READONLY: the name may lead to the new primary by now
		if refusal, ok := errors.AsType[serverError](err); ok {
			return connectors.Trouble.Because("%v", refusal)
		}
		return connectors.Unknown.Because("no answer: %v", err)
	})
}

func (a *adder) command(e *connectors.Event) []string {
	stream := a.Stream.Expand(e, func(value string) string { return connectors.Escape(value, ".@") })
	command := []string{"EVAL", script, "2", stream, "writ:lanes:{" + stream + "}", e.Lane(), e.Position()}
	if a.MaxLength > 0 {
		command = append(command, "MAXLEN", "~", strconv.Itoa(a.MaxLength))
	}
	command = append(command, "*", "key", e.Key, "body", string(e.Body))
	for name, value := range e.Metadata {
		command = append(command, name, value)
	}
	return command
}

// Check logs in and runs an empty script.
func (a *adder) Check(ctx context.Context) error {
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	_, err = c.do(ctx, "EVAL", "return 1", "0")
	return err
}

func (a *adder) Close() {
	for len(a.idle) > 0 {
		if c := <-a.idle; c != nil {
			_ = c.Close()
		}
	}
}
