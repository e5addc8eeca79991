// Package mail is the connector "mail": it hands each event to an SMTP server as a mail,
// with a Message-ID that is the same in every attempt.
//
// SMTP cannot recognise a repetition. If the server's last reply is lost, the operator's
// setting decides between a mail that may be missing and one that may come twice.
package mail

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net/smtp"
	"net/textproto"
	"slices"
	"strings"
	"time"

	"writ/connectors"
)

// sessionsMax is below what servers usually allow one client.
const sessionsMax = 8

type mailer struct {
	Server   connectors.Address  `json:"server" need:"its address, such as smtp.example.com:587"`
	From     addresses           `json:"from" need:"the sender, such as Shop <shop@example.com>"`
	To       addresses           `json:"to"`
	TLS      string              `json:"tls"`
	User     string              `json:"user"`
	Password connectors.Secret   `json:"password"`
	Unknown  string              `json:"unknown"`
	Timeout  connectors.Duration `json:"timeout"`

	secrets  connectors.Secrets
	sessions chan struct{}
}

// Open implements [connectors.Open].
func Open(settings []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	m := &mailer{TLS: "starttls", Unknown: "park", secrets: secrets, sessions: make(chan struct{}, sessionsMax)}
	switch err := connectors.Decode(settings, m); {
	case err != nil:
		return nil, err
	case len(m.From) > 1:
		return nil, errors.New(`"from": write one address`)
	case (m.User == "") != (m.Password == ""):
		return nil, errors.New(`"user" and "password" go together`)
	case m.TLS == "starttls" && strings.HasSuffix(string(m.Server), ":465"):
		return nil, errors.New(`port 465 speaks TLS from the start: write "tls": "implicit"`)
	}
	if err := errors.Join(connectors.OneOf("tls", m.TLS, "starttls", "implicit", "none"), connectors.OneOf("unknown", m.Unknown, "park", "repeat")); err != nil {
		return nil, err
	}
	return m, nil
}

func (m *mailer) Promise() connectors.Promise {
	p := connectors.Promise{
		OpenMark:   m.Unknown == "park",
		Timeout:    m.Timeout.Or(connectors.DefaultTimeout),
		Target:     string(m.Server),
		Duplicates: "at least once: a mail may come twice, with the same Message-ID",
		Secrets:    connectors.Names(m.Password),
	}
	if p.OpenMark {
		p.Duplicates = "at most once: an unknown outcome parks its lane"
	}
	return p
}

func (m *mailer) Send(ctx context.Context, events []connectors.Event) (results []connectors.Result) {
	err := m.session(ctx, func(c *smtp.Client) {
		results = connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result { return m.deliver(c, e) })
	})
	if err != nil {
		return []connectors.Result{connectors.Trouble.Because("no session with %s: %v", m.Server, err)}
	}
	return results
}

// Check logs in and leaves.
func (m *mailer) Check(ctx context.Context) error { return m.session(ctx, func(*smtp.Client) {}) }

func (m *mailer) Close() {}

// session connects, logs in and calls use. After an error, use has not been called.
func (m *mailer) session(ctx context.Context, use func(*smtp.Client)) error {
	password, err := m.Password.Read(m.secrets)
	if err != nil {
		return err
	}
	// A mail that is begun with little time left would end as unknown.
	select {
	case m.sessions <- struct{}{}:
		defer func() { <-m.sessions }()
	case <-time.After(m.Timeout.Or(connectors.DefaultTimeout) / 4):
		return fmt.Errorf("all %d sessions are busy", sessionsMax)
	case <-ctx.Done():
		return ctx.Err()
	}
	conn, err := m.Server.Dial(ctx, m.TLS == "implicit")
	if err != nil {
		return err
	}
	hangUp := func() { _ = conn.Close() }
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	c, err := smtp.NewClient(conn, m.Server.Host())
	if err == nil {
		err = m.greet(c, password)
	}
	if err != nil {
		encoded := base64.StdEncoding.EncodeToString([]byte("\x00" + m.User + "\x00" + password))
		return errors.New(connectors.Redact(cmp.Or(ctx.Err(), err).Error(), password, encoded))
	}
	use(c)
	_ = conn.SetDeadline(time.Now().Add(time.Second)) // the outcomes are known, and wait to be committed
	_ = c.Quit()
	return nil
}

func (m *mailer) greet(c *smtp.Client, password string) error {
	if err := c.Hello(domain(m.From[0])); err != nil {
		return err
	}
	if m.TLS == "starttls" {
		if offered, _ := c.Extension("STARTTLS"); !offered {
			return errors.New(`the server does not offer STARTTLS; to send without encryption, write "tls": "none"`)
		}
		if err := c.StartTLS(&tls.Config{ServerName: m.Server.Host()}); err != nil {
			return err
		}
	}
	if m.User == "" {
		return nil
	}
	return c.Auth(smtp.PlainAuth("", m.User, password, m.Server.Host()))
}

// deliver sends a mail to all of its recipients or to none, so that it has one outcome.
func (m *mailer) deliver(c *smtp.Client, e *connectors.Event) connectors.Result {
	var l letter
	if len(m.To) > 0 { // a notice of any event
		l = letter{To: m.To, Subject: fmt.Sprintf("%s %d from %s", e.Type, e.Sequence, e.Source()), Text: string(e.Body)}
	} else if err := connectors.Decode(e.Body, &l); err != nil {
		return connectors.Unfit(fmt.Errorf(`the sink has no "to", and the event is no mail: %w`, err))
	}
	if err := c.Mail(path(m.From[0])); err != nil {
		return connectors.Trouble.Because("sender %s: %v", m.From[0].Address, err)
	}
	for _, to := range slices.Concat(l.To, l.Cc) {
		if err := c.Rcpt(path(to)); err != nil {
			return failure(fmt.Errorf("recipient %s: %w", to.Address, err), connectors.Trouble)
		}
	}
	data, err := c.Data()
	if err == nil {
		_, err = data.Write(l.compose(m.From[0], e))
	}
	if err != nil {
		return failure(err, connectors.Trouble)
	}
	if err := data.Close(); err != nil { // sends the final dot, with which the server takes the mail
		return failure(fmt.Errorf("after the end of the mail: %w", err), connectors.Unknown)
	}
	return connectors.Result{Outcome: connectors.Taken}
}

// failure is the result of the server's reply, or has the outcome silent if there was none.
func failure(err error, silent connectors.Outcome) connectors.Result {
	switch reply, replied := errors.AsType[*textproto.Error](err); {
	case !replied || reply.Code < 400:
		return silent.Because("%v", err)
	case reply.Code < 500 || reply.Code == 530: // 530 asks for a login
		return connectors.Trouble.Because("%v", err)
	default:
		result := connectors.Refused.Because("%v", err)
		result.Answer = &connectors.Answer{Status: reply.Code, Body: []byte(reply.Msg)}
		return result
	}
}
