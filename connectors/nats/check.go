package nats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"writ/connectors/internal/web"
)

// queryTimeout limits how long Check waits for each answer from the NATS server. It is needed because the
// server never answers a request for which the user lacks permission.
const queryTimeout = 3 * time.Second

// Check tests that the user may publish to the subject, and that a stream accepts its messages. It publishes
// nothing to the subject, because subscribers would see it. It skips tests for which the user lacks
// permission.
func (p *publisher) Check(ctx context.Context) error {
	web.CheckExpiry(ctx, p.Certificates, p.secrets)
	conn, err := p.connect(ctx)
	if err != nil {
		return err
	}
	words := strings.Split(p.Subject.Fill("*"), ".")
	for i, word := range words {
		if strings.Contains(word, "*") {
			words[i] = "*"
		}
	}
	if !mayPublish(ctx, conn, words) {
		return fmt.Errorf("the user may not publish to %s", p.Subject)
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	js, _ := conn.JetStream()
	var info *nats.StreamInfo
	name, err := js.StreamNameBySubject(strings.Join(words, "."), nats.Context(ctx))
	if err == nil {
		info, err = js.StreamInfo(name, nats.Context(ctx))
	}
	if errors.Is(err, context.DeadlineExceeded) && deniedCheck(conn) {
		return nil
	} else if err != nil {
		return fmt.Errorf("find the stream of %s: %w", p.Subject, err)
	}
	return accepts(info)
}

// deniedCheck reports whether the connection's last error is a permission error for one of Check's own
// requests.
func deniedCheck(conn *nats.Conn) bool {
	last := fmt.Sprint(conn.LastError())
	return strings.Contains(last, `"$JS.API.`) || strings.Contains(last, `"$SYS.`)
}

func accepts(info *nats.StreamInfo) error {
	config, state := info.Config, info.State
	full := config.MaxMsgs > 0 && state.Msgs >= uint64(config.MaxMsgs) || config.MaxBytes > 0 && state.Bytes >= uint64(config.MaxBytes)
	switch {
	case config.Sealed:
		return fmt.Errorf("stream %s is sealed", config.Name)
	case config.NoAck:
		return fmt.Errorf("stream %s does not acknowledge messages: turn no_ack off", config.Name)
	case full && config.Discard == nats.DiscardNew:
		return fmt.Errorf("stream %s is full, and refuses new messages", config.Name)
	}
	return nil
}

// mayPublish reports whether the user is allowed to publish to the subject. It asks the server for the user's
// permissions, which NATS 2.10 and later report. If the server does not answer, mayPublish returns true.
func mayPublish(ctx context.Context, conn *nats.Conn, subject []string) bool {
	var info struct {
		Data struct {
			Permissions struct {
				Publish struct{ Allow, Deny []string }
			}
		}
	}
	reply, err := userInfo(ctx, conn, time.Second)
	if errors.Is(err, context.DeadlineExceeded) && !deniedCheck(conn) { // the server is only slow
		reply, err = userInfo(ctx, conn, queryTimeout)
	}
	if err != nil || json.Unmarshal(reply.Data, &info) != nil {
		return true
	}
	rules := info.Data.Permissions.Publish
	allowed := len(rules.Allow) == 0 || slices.ContainsFunc(rules.Allow, func(rule string) bool { return matches(rule, subject, true) })
	return allowed && !slices.ContainsFunc(rules.Deny, func(rule string) bool { return matches(rule, subject, false) })
}

func userInfo(ctx context.Context, conn *nats.Conn, timeout time.Duration) (*nats.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return conn.RequestWithContext(ctx, "$SYS.REQ.USER.INFO", nil)
}

// matches reports whether a permission rule covers a subject, which is given as its dot-separated words. A
// wildcard "*" in the subject stands for any word. If anyWord is false, the rule must cover all of those
// words; if it is true, one is enough.
func matches(rule string, subject []string, anyWord bool) bool {
	words := strings.Split(rule, ".")
	for i, word := range words {
		switch {
		case i == len(subject):
			return false
		case word == ">":
			return true
		case word != "*" && word != subject[i] && (!anyWord || subject[i] != "*"):
			return false
		}
	}
	return len(words) == len(subject)
}
