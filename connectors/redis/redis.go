// Package redis is the connector "redis": it adds events to a stream.
//
// In a crash or a failover, Redis may lose entries that it has acknowledged. Writ does not send those again.
package redis

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"writ/connectors"
	"writ/connectors/internal/web"
)

// script is the Lua script that adds an event to a stream, unless the stored position of the event's lane
// shows that it was added before. It runs atomically, so a stream gets no duplicates even if lanes share it
// or it is trimmed.
//
// Redis does not roll back a script that fails halfway. If XADD added the event and the final HSET failed to
// store the lane's new position, a retry would add the event again. So before the XADD, the script checks
// that HSET works, by storing the old position again.
//
// The hash field named by ARGV[3] holds the highest cluster epoch that any sender has had. The script returns
// -1 if this sender's epoch is lower, which means that a restored cluster has replaced the sender's cluster.
const script = `
local latest = redis.call('HGET', KEYS[2], ARGV[3]) or string.rep('0', #ARGV[4])
if latest > ARGV[4] then return -1 end
if latest < ARGV[4] then redis.call('HSET', KEYS[2], ARGV[3], ARGV[4]) end
local reached = redis.call('HGET', KEYS[2], ARGV[1]) or ''
if reached >= ARGV[2] then return 0 end
redis.call('HSET', KEYS[2], ARGV[1], reached)
redis.call('XADD', KEYS[1], unpack(ARGV, 5))
redis.call('HSET', KEYS[2], ARGV[1], ARGV[2])
return 1`

// checkScript is the Lua script that tests the Redis commands which Send needs, without writing anything. It
// calls the write commands with invalid arguments on purpose. Redis first checks that the user has
// permission, that memory is free, and that the server is not a replica. It checks the arguments last, so an
// error about them means that a real write would work.
//
// ARGV[3] is set if the stream's key has placeholders. The tested keys are then only examples, so the check
// passes even if an ACL denies access to them.
const checkScript = `
for _, command in ipairs({{'HGET', ARGV[2], ''}, {'HSET', ARGV[2], '', '', ''}, {'XADD', ARGV[1], '0-0', '', ''}}) do
	local reply = redis.pcall(unpack(command))
	local err = type(reply) == 'table' and reply.err
	if err and not (err:find('wrong number') or err:find('0-0', 1, true) or ARGV[3] ~= '' and err:find('key')) then
		return redis.error_reply('ERR ' .. command[1] .. ' ' .. command[2] .. ': ' .. err)
	end
end
local kind = redis.pcall('TYPE', ARGV[1]).ok
if kind and kind ~= 'none' and kind ~= 'stream' then
	return redis.error_reply('WRONGTYPE ' .. ARGV[1] .. ' holds a ' .. kind .. ', not a stream')
end
return 1`

const (
	maxConnections = 8
	// maxConnAge makes the sink follow its address to a new primary. The old one accepts entries until it is demoted,
	// and then discards them.
	maxConnAge = time.Second
)

type adder struct {
	Server    connectors.Address  `json:"server" need:"its address, such as redis:6379"`
	Stream    connectors.Template `json:"stream" need:"the key of the stream"`
	MaxLength int                 `json:"max_length"`
	Database  int                 `json:"database"`
	TLS       bool                `json:"tls"`
	User      string              `json:"user"`
	Password  connectors.Secret   `json:"password"`
	Timeout   connectors.Duration `json:"timeout"`
	connectors.Certificates
	connectors.Plaintext

	secrets connectors.Secrets
	slots   chan struct{} // has an element for each connection in use

	mu   sync.Mutex
	idle []*conn // the one that was used last comes last
}

// Open implements [connectors.Open].
func Open(settings []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	a := &adder{secrets: secrets, slots: make(chan struct{}, maxConnections)}
	switch err := connectors.Decode(settings, a); {
	case err != nil:
		return nil, err
	case a.MaxLength < 0 || a.Database < 0:
		return nil, errors.New(`"max_length" and "database" may not be negative`)
	case a.User != "" && a.Password == "":
		return nil, errors.New(`"user" needs "password"`)
	}
	return a, a.ValidateTLS(a.TLS, `add "tls": true`)
}

// Exposure implements [connectors.CredentialSender].
func (a *adder) Exposure() error {
	if a.Password == "" {
		return nil
	}
	return a.CheckAddresses(a.TLS, a.Server)
}

func (a *adder) Promise() connectors.Promise {
	return connectors.Promise{
		Timeout:    a.Timeout.Or(connectors.DefaultTimeout),
		Target:     fmt.Sprintf("stream %s at %s", a.Stream, a.Server),
		Duplicates: "Redis stops duplicates, but may lose entries that it has acknowledged",
		Secrets:    a.SecretNames(a.Password),
	}
}

func (a *adder) dial(ctx context.Context) (*conn, error) {
	password, err := a.Password.Read(a.secrets)
	if err != nil {
		return nil, err
	}
	socket, err := a.Server.DialWith(ctx, a.TLS, a.Certificates, a.secrets)
	if err != nil {
		return nil, err
	}
	c := &conn{socket, bufio.NewReader(socket), time.Now()}
	if a.User != "" {
		_, err = c.do(ctx, "AUTH", a.User, password)
	} else if password != "" {
		_, err = c.do(ctx, "AUTH", password)
	}
	if err == nil && a.Database != 0 {
		_, err = c.do(ctx, "SELECT", strconv.Itoa(a.Database))
	}
	if err != nil {
		_ = c.Close()
		return nil, errors.New(connectors.Redact(err.Error(), password))
	}
	return c, nil
}

func (a *adder) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	select {
	case a.slots <- struct{}{}:
		defer func() { <-a.slots }()
	case <-ctx.Done():
		return []connectors.Result{connectors.Trouble.Because("all %d connections are busy", maxConnections)}
	}
	c := a.take()
	defer func() { a.put(c) }()
	if c != nil {
		// Test the connection first. Otherwise, after a restart of Redis, each dead connection in the pool
		// would cause one failed attempt.
		_, err := c.do(ctx, "PING")
		if refusal, _ := errors.AsType[serverError](err); err != nil && !strings.HasPrefix(string(refusal), "NOPERM") {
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
		switch {
		case err != nil:
		case added == "-1":
			return e.Replaced()
		case added == "0":
			return connectors.Result{Outcome: connectors.Replayed}
		default:
			return connectors.Result{Outcome: connectors.Taken}
		}
		_, c = c.Close(), nil // reconnect even after a READONLY error, because the host name may now resolve to the new primary
		if refusal, ok := errors.AsType[serverError](err); ok {
			return connectors.Trouble.Because("%v", refusal)
		}
		return connectors.Unknown.Because("no answer: %v", err)
	})
}

// take returns the idle connection that was used last, or nil. It closes those that are too old.
func (a *adder) take() *conn {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.idle = slices.DeleteFunc(a.idle, func(c *conn) bool {
		expired := time.Since(c.opened) > maxConnAge
		if expired {
			_ = c.Close()
		}
		return expired
	})
	if len(a.idle) == 0 {
		return nil
	}
	last := a.idle[len(a.idle)-1]
	a.idle = a.idle[:len(a.idle)-1]
	return last
}

func (a *adder) put(c *conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if c != nil {
		a.idle = append(a.idle, c)
	}
}

func (a *adder) command(e *connectors.Event) []string {
	stream := a.Stream.Expand(e, func(value string) string { return connectors.Escape(value, ".@") })
	fence, epoch := e.Fence()
	command := []string{"EVAL", script, "2", stream, lanesKey(stream), e.Lane(), e.Position(), fence, epoch}
	if a.MaxLength > 0 {
		command = append(command, "MAXLEN", "~", strconv.Itoa(a.MaxLength))
	}
	command = append(command, "*", "key", e.Key, "body", string(e.Body))
	for name, value := range e.Metadata {
		command = append(command, name, value)
	}
	return command
}

// lanesKey returns the key of the hash that holds the position of each lane of a stream.
func lanesKey(stream string) string { return "writ:lanes:{" + stream + "}" }

// Check logs in and tests the commands that Send needs.
func (a *adder) Check(ctx context.Context) error {
	web.CheckExpiry(ctx, a.Certificates, a.secrets)
	c, err := a.dial(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	stream, example := a.Stream.Fill("writ-check"), ""
	if stream != string(a.Stream) {
		example = "example"
	}
	_, err = c.do(ctx, "EVAL", checkScript, "0", stream, lanesKey(stream), example)
	return err
}

func (a *adder) Close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, c := range a.idle {
		_ = c.Close()
	}
	a.idle = nil
}
