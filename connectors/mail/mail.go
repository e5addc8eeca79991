// Package mail is the connector "mail": it sends each event to an SMTP server as a mail, with a Message-ID
// that is the same in every attempt.
//
// SMTP cannot detect duplicates. If the server's final reply is lost, the setting "unknown" decides whether
// the mail may be missing or may arrive twice.
package mail

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/smtp"
	"slices"
	"strings"
	"time"

	"writ/connectors"
	"writ/connectors/internal/web"
)

const (
	// maxSessions limits the concurrent SMTP sessions. It is lower than what servers usually allow one
	// client.
	maxSessions = 8
	// finalReplyTimeout is how long RFC 5321, 4.5.3.2.6, lets a server take to accept a mail.
	finalReplyTimeout = 10 * time.Minute
	// These defaults apply to a sink with the setting "unknown": "repeat". They say how many times a mail
	// whose outcome is unknown is sent again, and after what delay.
	defaultRepeats     = 3
	defaultRepeatAfter = 2 * time.Minute
)

type mailer struct {
	Server      connectors.Address  `json:"server" need:"its address, such as smtp.example.com:587"`
	From        addresses           `json:"from" need:"the sender, such as Shop <shop@example.com>"`
	To          addresses           `json:"to"`
	TLS         string              `json:"tls"`
	User        string              `json:"user"`
	Password    connectors.Secret   `json:"password"`
	OAuth       *web.OAuthClient    `json:"oauth"`
	Unknown     string              `json:"unknown"`
	Repeats     *int                `json:"repeats"`
	RepeatAfter connectors.Duration `json:"repeat_after"`
	Timeout     connectors.Duration `json:"timeout"`
	connectors.Certificates
	connectors.Plaintext

	secrets  connectors.Secrets
	sessions chan struct{}
}

// Open implements [connectors.Open].
func Open(settings []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	m := &mailer{TLS: "starttls", Unknown: "park", secrets: secrets, sessions: make(chan struct{}, maxSessions)}
	switch err := connectors.Decode(settings, m); {
	case err != nil:
		return nil, err
	case len(m.From) > 1:
		return nil, errors.New(`"from": write one address`)
	case (m.User == "") != (m.Password == "" && m.OAuth == nil), m.Password != "" && m.OAuth != nil:
		return nil, errors.New(`"user" and either "password" or "oauth" go together`)
	case m.TLS == "starttls" && strings.HasSuffix(string(m.Server), ":465"):
		return nil, errors.New(`port 465 uses TLS from the start: write "tls": "implicit"`)
	case m.Unknown == "park" && (m.Repeats != nil || m.RepeatAfter != 0):
		return nil, errors.New(`"repeats" and "repeat_after" need "unknown": "repeat"`)
	case m.Repeats != nil && (*m.Repeats < 1 || *m.Repeats > 100), m.RepeatAfter.Or(0) > time.Hour:
		return nil, errors.New(`"repeats" is from 1 to 100, and "repeat_after" at most "1h"`)
	}
	if err := errors.Join(
		connectors.OneOf("tls", m.TLS, "starttls", "implicit", "none"), connectors.OneOf("unknown", m.Unknown, "park", "repeat"),
		m.ValidateTLS(m.TLS != "none" || m.OAuth != nil, `set "tls" to "starttls" or "implicit"`),
	); err != nil {
		return nil, err
	}
	return m, nil
}

// UseLegacyDefaults implements [connectors.Legacy].
func (m *mailer) UseLegacyDefaults() []string {
	if m.Timeout != 0 {
		return nil
	}
	m.Timeout = connectors.Duration(connectors.DefaultTimeout)
	return []string{`a server that takes more than 30s to accept a mail leaves its outcome unknown: set "timeout", such as "10m"`}
}

// Exposure implements [connectors.CredentialSender].
func (m *mailer) Exposure() error {
	if m.User != "" && m.TLS == "none" {
		return cmp.Or(m.CheckHost(m.Server.Host(), `set "tls" to "starttls" or "implicit"`), m.OAuth.Exposure(&m.Plaintext))
	}
	return m.OAuth.Exposure(&m.Plaintext)
}

func (m *mailer) Promise() connectors.Promise {
	p := connectors.Promise{
		OpenMark:   m.Unknown == "park",
		Tuning:     []string{"timeout"},
		Timeout:    m.Timeout.Or(connectors.DefaultTimeout + finalReplyTimeout),
		Target:     string(m.Server),
		Duplicates: "at most once: an unknown outcome parks its lane",
		Secrets:    m.SecretNames(append(m.OAuth.Secrets(), m.Password)...),
	}
	if !p.OpenMark {
		p.MaxRepeats, p.RepeatAfter = *cmp.Or(m.Repeats, new(defaultRepeats)), m.RepeatAfter.Or(defaultRepeatAfter)
		p.Duplicates = fmt.Sprintf("at least once: after a lost reply a mail is sent up to %d more times with the same Message-ID, then its lane parks", p.MaxRepeats)
	}
	return p
}

func (m *mailer) Send(ctx context.Context, events []connectors.Event) (results []connectors.Result) {
	err := m.session(ctx, func(c *client) error {
		results = connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result { return m.deliver(c, e) })
		return nil
	})
	if err != nil {
		return []connectors.Result{connectors.Trouble.Because("no session with %s: %v", m.Server, err)}
	}
	return results
}

// Check logs in, and tests the sender and the configured recipients. It sends no mail.
func (m *mailer) Check(ctx context.Context) error {
	web.CheckExpiry(ctx, m.Certificates, m.secrets)
	return m.session(ctx, func(c *client) error {
		if err := c.Mail(path(m.From[0])); err != nil {
			return fmt.Errorf("sender %s: %w", m.From[0].Address, err)
		}
		for _, to := range m.To {
			if err := c.Rcpt(path(to)); err != nil && failure(err, atRecipient).Outcome == connectors.Refused {
				return fmt.Errorf("recipient %s: %w", to.Address, err)
			}
		}
		return nil
	})
}

func (m *mailer) Close() {}

// client is an SMTP session.
type client struct {
	*smtp.Client
	conn net.Conn
}

// allow sets the connection's deadline to the given time from now. The session's context can still interrupt
// reads and writes earlier.
func (c *client) allow(d time.Duration) { _ = c.conn.SetDeadline(time.Now().Add(d)) }

// session connects, logs in and calls use.
func (m *mailer) session(ctx context.Context, use func(*client) error) error {
	step := m.Timeout.Or(connectors.DefaultTimeout)
	setup, cancel := context.WithTimeout(ctx, step)
	defer cancel()
	auth := &login{user: m.User, token: m.OAuth != nil, insecure: m.Insecure}
	var err error
	if auth.token {
		auth.secret, err = m.OAuth.Token(setup, m.secrets, m.Certificates)
	} else {
		auth.secret, err = m.Password.Read(m.secrets)
	}
	if err != nil {
		return err
	}
	// Wait at most a quarter of the timeout for one of the maxSessions sessions to become free. A mail that
	// starts with little time left could be interrupted, and its outcome would be unknown.
	select {
	case m.sessions <- struct{}{}:
		defer func() { <-m.sessions }()
	case <-time.After(step / 4):
		return fmt.Errorf("all %d sessions are busy", maxSessions)
	case <-ctx.Done():
		return ctx.Err()
	}
	c := &client{}
	if c.conn, err = m.Server.DialWith(setup, m.TLS == "implicit", m.Certificates, m.secrets); err != nil {
		return err
	}
	hangUp := func() { _ = c.conn.Close() }
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	c.allow(step)
	if c.Client, err = smtp.NewClient(c.conn, m.Server.Host()); err == nil {
		err = m.greet(c, auth)
	}
	if err != nil {
		encode := base64.StdEncoding.EncodeToString
		return errors.New(connectors.Redact(cmp.Or(ctx.Err(), err).Error(), encode([]byte(auth.initial())), encode([]byte(auth.secret)), auth.secret))
	}
	err = use(c)
	// Wait only briefly for QUIT, because the sink cannot commit the mails' outcomes until the session has ended.
	c.allow(time.Second)
	_ = c.Quit()
	return err
}

func (m *mailer) greet(c *client, auth *login) error {
	if err := c.Hello(domain(m.From[0])); err != nil {
		return err
	}
	if m.TLS == "starttls" {
		if offered, _ := c.Extension("STARTTLS"); !offered {
			return errors.New(`the server does not offer STARTTLS; to send without encryption, write "tls": "none"`)
		}
		config, err := m.TLSConfig(m.secrets)
		if err != nil {
			return err
		}
		config.ServerName = m.Server.Host()
		if err := c.StartTLS(config); err != nil {
			return err
		}
	}
	if m.User == "" {
		return nil
	}
	err := c.Auth(auth)
	if err != nil {
		m.OAuth.Rejected(auth.secret)
	}
	return err
}

// letterOf returns the mail for an event.
func (m *mailer) letterOf(c *client, e *connectors.Event) (*letter, error) {
	if len(m.To) > 0 {
		// The sink's definition names the recipients, so the event's body need not have the fields of a mail.
		// Send the body, whatever it contains, as the mail's text.
		return &letter{To: m.To, Subject: fmt.Sprintf("%s %d from %s", e.Type, e.Sequence, e.Source()), Text: string(e.Body)}, nil
	}
	l, err := parseLetter(e.Body)
	if err != nil {
		return nil, err
	}
	takesUTF8, _ := c.Extension("SMTPUTF8")
	for _, to := range slices.Concat(l.To, l.Cc) {
		if !takesUTF8 && !isASCII(to.Address) { // RFC 6531 forbids sending it
			return nil, &addressError{fmt.Errorf("the address %s is not ASCII, and the server does not offer SMTPUTF8", to.Address)}
		}
	}
	return l, nil
}

// deliver sends a mail to all of its recipients or to none, so that it has one outcome.
func (m *mailer) deliver(c *client, e *connectors.Event) connectors.Result {
	l, err := m.letterOf(c, e)
	if _, wrong := errors.AsType[*addressError](err); wrong {
		return declineAddress(err)
	}
	if err != nil {
		return connectors.Unfit(fmt.Errorf(`the sink has no "to", and the event is not a valid mail: %w`, err))
	}
	c.allow(m.Timeout.Or(connectors.DefaultTimeout))
	if err := c.Mail(path(m.From[0])); err != nil {
		return connectors.Trouble.Because("sender %s: %v", m.From[0].Address, err)
	}
	for accepted, to := range slices.Concat(l.To, l.Cc) {
		if err := c.Rcpt(path(to)); err != nil {
			return recipientFailure(fmt.Errorf("recipient %s: %w", to.Address, err), accepted, len(m.To) == 0)
		}
	}
	data, err := c.Data()
	if err == nil {
		_, err = data.Write(l.compose(m.From[0], e))
	}
	if err != nil {
		return failure(err, atData)
	}
	c.allow(m.Timeout.Or(finalReplyTimeout))
	if err := data.Close(); err != nil { // sends the final dot, with which the server takes the mail
		return failure(fmt.Errorf("after the end of the mail: %w", err), afterData)
	}
	return connectors.Result{Outcome: connectors.Taken}
}
