package connectors_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"writ/connectors"
	"writ/test/servers"
)

// awkward ids mean something in a path, a header, a subject, a template or SQL.
var awkward = []string{"..", "a/../b", "a.b *>", "a%2Eb+?#", "x\r\nBcc: y", "O'Brien; --", "{key}", "Zoë 東京"}

// TestContract holds every connector to what package connectors says of all of them.
func TestContract(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts servers that are not written in Go")
	}
	for name, start := range receivers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var next, vault atomic.Value
			next.Store(always)
			r := start(t, func() answerFault { return next.Load().(func() answerFault)() })
			c := open(t, r.connector, r.at(r.settings), func(name string) (string, error) { return vault.Load().(connectors.Secrets)(name) })
			again := map[bool]string{true: "replayed", false: "taken"}[r.once]

			// Without the right secret nothing happens, and the right one needs no new connector.
			if r.secret != "" {
				equal(t, "secrets", c.Promise().Secrets, []string{r.connector})
				vault.Store(secrets())
				says(t, send(t, c, "trouble", lane("never", 3)...).Reason, "secret "+r.connector)
				says(t, c.Check(within(t)), "secret "+r.connector)
			}
			if r.secret != "" {
				wrong := strings.Repeat("Wrong", 8)
				if r.db != nil {
					wrong = r.at("postgres://writ:" + wrong + "@ADDR/postgres")
				}
				vault.Store(secrets(r.connector, wrong))
				if told := fmt.Sprint(send(t, c, "trouble", lane("never", 3)...), c.Check(within(t)), c.Promise()); strings.Contains(told, "WrongWrong") {
					t.Errorf("the secret shows: %s", told)
				}
			}
			vault.Store(secrets(r.connector, r.at(r.secret)))
			must(t, c.Check(within(t)))

			var lanes sync.WaitGroup
			for _, id := range awkward {
				lanes.Go(func() {
					events := lane(id, 3)
					send(t, c, "taken taken", events[:2]...)
					send(t, c, again+" taken", events[1:]...)
					send(t, c, again, events[0]) // late, from a deposed leader
				})
			}
			lanes.Wait()

			// An effect without its answer is unknown, and Send ends with its context.
			for _, lost := range []answerFault{broken, withheld} {
				events := lane(fmt.Sprint("lost", lost), 3)
				ctx, cancel := context.WithCancel(within(t))
				next.Store(func() answerFault {
					if lost == withheld || name == "kafka" { // whose library tries on
						cancel()
					}
					return lost
				})
				equal(t, "without an answer", c.Send(ctx, events[:1])[0].Outcome, connectors.Unknown)
				next.Store(always)
				if name == "kafka" { // the next record may share the batch that is given up
					c.Send(within(t), events[:1])
				}
				send(t, c, again+" taken taken", events...)
			}
			r.verify(t, len(awkward)+2, 3)

			if name != "kafka" { // whose library does not say whether an earlier try had left
				r.addr = nobodyListens(t)
				away := open(t, r.connector, r.at(r.settings), secrets(r.connector, r.at(r.secret)))
				send(t, away, "trouble", lane("never", 3)...)
				equal(t, "the check fails", away.Check(within(t)) != nil, true)
			}
		})
	}
}

// nobodyListens is an address that the test holds, as the near end of a connection.
func nobodyListens(t *testing.T) string {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}}
	conn, err := dialer.Dial("tcp", servers.Listen(t).Addr().String())
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn.LocalAddr().String()
}
