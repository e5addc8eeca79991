// Package nats is the connector "nats": it publishes events to a JetStream stream. Each message has an id,
// which the stream uses to drop duplicates.
package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"writ/base/socket"
	"writ/connectors"
)

type publisher struct {
	Servers     []connectors.Address `json:"servers" need:"a list of addresses, such as [\"nats:4222\"]"`
	Subject     connectors.Template  `json:"subject" need:"a subject that a stream listens to, such as orders.{key}"`
	TLS         bool                 `json:"tls"`
	User        string               `json:"user"`
	Password    connectors.Secret    `json:"password"`
	Token       connectors.Secret    `json:"token"`
	Credentials connectors.Secret    `json:"credentials"`
	Timeout     connectors.Duration  `json:"timeout"`
	connectors.Certificates
	connectors.Plaintext

	secrets connectors.Secrets
	conn    chan *nats.Conn // holds the connection or nil; empty while a goroutine checks it or dials
}

var subjectForm = regexp.MustCompile(`^[^\pZ\pC.*>$]+(\.[^\pZ\pC.*>]+)*$`)

const (
	// maxSubject keeps a protocol line within the server's limit of 4 KiB. A longer line would make the
	// server close the connection, which all lanes share.
	maxSubject = 3 << 10

	messageTooLarge    nats.ErrorCode = 10054
	duplicateInProcess nats.ErrorCode = 10158
)

// Open implements [connectors.Open].
func Open(settings []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	p := &publisher{secrets: secrets, conn: make(chan *nats.Conn, 1)}
	p.conn <- nil
	switch err := connectors.Decode(settings, p); {
	case err != nil:
		return nil, err
	case slices.Contains(p.Servers, ""):
		return nil, errors.New(`"servers": write each as "host:port"`)
	case !subjectForm.MatchString(p.Subject.Fill("x")):
		return nil, errors.New(`"subject": write words with "." between them, without spaces, wildcards or a "$" in front`)
	case (p.User == "") != (p.Password == "") || len(connectors.Names(p.Password, p.Token, p.Credentials)) > 1:
		return nil, errors.New(`log in one way: with "user" and "password", with "token", or with "credentials"`)
	}
	return p, p.ValidateTLS(p.TLS, `add "tls": true`)
}

// Exposure implements [connectors.CredentialSender].
func (p *publisher) Exposure() error {
	if cmp.Or(p.Password, p.Token, p.Credentials) == "" {
		return nil
	}
	return p.CheckAddresses(p.TLS, p.Servers...)
}

func (p *publisher) Promise() connectors.Promise {
	return connectors.Promise{
		Timeout:    p.Timeout.Or(connectors.DefaultTimeout),
		Target:     fmt.Sprintf("subject %s at %s", p.Subject, p.Servers[0]),
		Duplicates: "the stream stops duplicates within its duplicate window; after that readers must, by the header id",
		Secrets:    p.SecretNames(p.Password, p.Token, p.Credentials),
	}
}

// dial opens a connection with automatic reconnects turned off, because a reconnect would resend buffered
// messages.
func (p *publisher) dial() (*nats.Conn, error) {
	secret, err := cmp.Or(p.Password, p.Token, p.Credentials).Read(p.secrets)
	if err != nil {
		return nil, err
	}
	timeout := socket.ConnectTimeout
	if len(p.Servers) > 1 { // the library tries them in turn
		timeout = 10 * time.Second
	}
	options := []nats.Option{
		nats.Name("writ"), nats.NoReconnect(), nats.Timeout(timeout), nats.SkipHostLookup(), nats.SetCustomDialer(dialer(timeout)),
		nats.PingInterval(10 * time.Second), nats.FlusherTimeout(10 * time.Second),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}), // without a handler, the library prints errors
	}
	switch {
	case p.Password != "":
		options = append(options, nats.UserInfo(p.User, secret))
	case p.Token != "":
		options = append(options, nats.Token(secret))
	case p.Credentials != "":
		options = append(options, nats.UserCredentialBytes([]byte(secret+"\n")))
	}
	if p.TLS {
		config, err := p.TLSConfig(p.secrets)
		if err != nil {
			return nil, err
		}
		options = append(options, nats.Secure(config))
	}
	var servers []string
	for _, server := range p.Servers {
		servers = append(servers, string(server))
	}
	return nats.Connect(strings.Join(servers, ","), options...)
}

// dialer connects within a time limit, and races the addresses of a name.
type dialer time.Duration

// Dial implements nats.CustomDialer.
func (d dialer) Dial(_, address string) (net.Conn, error) {
	conn, err := socket.Dialer{Timeout: time.Duration(d)}.Dial(context.Background(), address)
	if err != nil {
		return nil, err
	}
	return socket.CloseIfLost(conn, nil), nil
}

// connect returns the shared connection, and opens it if necessary. It dials in a goroutine, because the
// library takes no context.
func (p *publisher) connect(ctx context.Context) (conn *nats.Conn, err error) {
	select {
	case conn = <-p.conn:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if conn != nil && !conn.IsClosed() {
		p.conn <- conn
		return conn, nil
	}
	var fresh *nats.Conn
	dialed := make(chan error, 1)
	go func() {
		var err error
		fresh, err = p.dial()
		p.conn <- fresh
		dialed <- err
	}()
	select {
	case err := <-dialed:
		return fresh, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *publisher) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	conn, err := p.connect(ctx)
	if err != nil {
		return []connectors.Result{connectors.Trouble.Because("no connection: %v", err)}
	}
	stream, _ := conn.JetStream() // fails only for bad options
	return connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result {
		message := nats.NewMsg(p.Subject.Expand(e, func(value string) string { return connectors.Escape(value, "") }))
		if len(message.Subject) > maxSubject {
			return connectors.Unfit(fmt.Errorf("the subject is longer than %d bytes", maxSubject))
		}
		message.Data = e.Body
		for name, value := range e.Metadata {
			message.Header.Set(name, value)
		}
		ack, err := stream.PublishMsg(message, nats.MsgId(e.ID), nats.Context(ctx), nats.RetryAttempts(0))
		refusal, refused := errors.AsType[*nats.APIError](err)
		switch {
		case err == nil && ack.Duplicate && ack.Sequence == 0, refused && refusal.ErrorCode == duplicateInProcess:
			// The stream reports a duplicate, but has not stored the message. A replicated stream records an
			// id before it stores the message, and NATS 2.10 keeps the id if storing fails. Keep retrying:
			// the stream forgets the id when its duplicate window has passed, and a retry can then store the
			// message.
			return connectors.Unknown.Because("the stream knows the message's id but has not stored it, perhaps because it is full: retrying until its duplicate window has passed")
		case err == nil && ack.Duplicate:
			return connectors.Result{Outcome: connectors.Replayed}
		case err == nil:
			return connectors.Result{Outcome: connectors.Taken}
		case errors.Is(err, nats.ErrNoStreamResponse):
			return connectors.Trouble.Because("no stream listens to %s", message.Subject)
		case errors.Is(err, nats.ErrMaxPayload), refused && refusal.ErrorCode == messageTooLarge:
			return connectors.Refused.Because("%v", err)
		case refused:
			return connectors.Trouble.Because("%v", err)
		}
		// Prefer the connection's last error to the error of the publish. When a permission is missing, the
		// server reports that only on the connection, and the publish just gets no answer. Ignore the
		// connection's error if a request of the Check method caused it.
		if !deniedCheck(conn) {
			err = cmp.Or(conn.LastError(), err)
		}
		return connectors.Unknown.Because("no acknowledgement: %v", err)
	})
}

func (p *publisher) Close() {
	if conn := <-p.conn; conn != nil {
		conn.Close()
	}
	p.conn <- nil
}
