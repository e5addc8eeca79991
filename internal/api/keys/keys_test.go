package keys

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"writ/internal/api/tlsnet"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/certs"
	"writ/test/helpers/virtual"
)

var (
	ca, otherCA   = certs.NewAuthority(), certs.NewAuthority()
	own           = ca.Issue(DefaultNodeName, time.Hour)
	key, otherKey = strings.Repeat("A", 43) + "=", strings.Repeat("Q", 43) + "="
	healthy       = contents{"crt": own.Cert, "key": own.Key, "ca": ca.Cert, "gossip": key, "tokens": `{"the-token-of-alice": "shop", "the-token-of-bobby": "shop"}`}
)

type contents map[string]string

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, log io.Writer, changes ...contents) (s *Set, write func(contents)) {
	t.Helper()
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	write = func(files contents) {
		for name, text := range files {
			must(t, os.WriteFile(at(name), []byte(text), 0o600))
		}
	}
	write(healthy)
	for _, change := range changes {
		write(change)
	}
	s, err := Open(Config{TLS: TLS{Cert: at("crt"), Key: at("key"), CA: at("ca")}, GossipKeyFile: at("gossip"), Tokens: at("tokens")},
		func([][]byte) {}, slog.New(slog.NewTextHandler(log, nil)))
	must(t, err)
	return s, write
}

func pair(p certs.Pair) contents { return contents{"crt": p.Cert, "key": p.Key} }

func TestBadFilesChangeNothing(t *testing.T) {
	t.Parallel()
	for says, files := range map[string]contents{
		"holds no certificate":      {"crt": ""},
		"--tls-ca: the file is cut": {"ca": ca.Cert + otherCA.Cert[:200]},
		"must be the key of":        {"crt": ca.Issue(DefaultNodeName, time.Hour).Cert},
		"unknown authority":         {"ca": otherCA.Cert},
		"must have the DNS name":    pair(ca.Issue("shop", time.Hour)),
		"has expired":               pair(ca.Issue(DefaultNodeName, -time.Minute)),
		"line 2":                    {"gossip": key + "\n" + otherKey[:30]},
		"the first key is new":      {"gossip": key[:32]},
		"is empty":                  {"gossip": "# none yet\n"},
		"takes a restart":           {"gossip": key + "\nnone"},
		"fewer than 16 characters":  {"tokens": `{"fifteen-lettérs": "shop"}`},
		"ends too early":            {"tokens": `{"the-token-of-alice": "shop"`},
	} {
		t.Run(says, func(t *testing.T) {
			t.Parallel()
			var log strings.Builder
			s, write := open(t, &log)
			before := s.Describe()
			write(files)
			_, _ = s.Reload(), s.Reload()
			after := s.Describe()
			if !strings.Contains(fmt.Sprint(after.GetProblems()), says) || strings.Count(log.String(), "level=ERROR") != 1 || strings.Contains(log.String(), "QQQQ") {
				t.Errorf("problems %q, log %s", after.GetProblems(), &log)
			}
			after.Problems = nil
			if !proto.Equal(before, after) {
				t.Errorf("%v became %v", before, after)
			}
			for name, text := range healthy { // as an editor on Windows leaves them
				write(contents{name: "\ufeff" + strings.ReplaceAll(text+"\n", "\n", "\r\n")})
			}
			if err := s.Reload(); err != nil || !proto.Equal(before, s.Describe()) {
				t.Errorf("fixed: %v, %v", err, s.Describe())
			}
		})
	}
}

func TestEachNewTokenTableIsWarnedOf(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	const table = `{"the-token-of-alice": {"tenant": "shop", "expires": "2020-01-01T00:00:00Z"}}`
	s, write := open(t, &log, contents{"tokens": table})
	write(contents{"tokens": table + "\n"})
	must(t, s.Reload())
	if n := strings.Count(log.String(), "tokens have expired"); n != 2 {
		t.Errorf("%d warnings:\n%s", n, &log)
	}
}

// Virtual time stands still while a goroutine waits for a sync.Mutex, so with such a lock this test hangs.
func TestReaderWaitsForAReloadInVirtualTime(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "gossip")
		must(t, os.WriteFile(path, []byte(key), 0o600))
		s, err := Open(Config{GossipKeyFile: path}, func([][]byte) {}, slog.New(slog.DiscardHandler))
		must(t, err)
		must(t, os.WriteFile(path, []byte(key+"\n"+otherKey), 0o600))
		go func() { _ = s.Reload() }()
		synctest.Wait() // until it waits for the file to settle
		if ring := s.Ring(); len(ring) != 2 {
			t.Errorf("%d keys, want 2", len(ring))
		}
	})
}

type sets map[string]*Set

func (sets) Names() []string { return []string{"n1", "n2"} }

func (s sets) KeysOf(_ context.Context, node string) (*nodev1.NodeKeys, error) {
	return s[node].Describe(), nil
}

func TestHalfChanged(t *testing.T) {
	t.Parallel()
	a, _ := open(t, io.Discard)
	b, write := open(t, io.Discard)
	w := NewWatch(a, sets{"n1": a, "n2": b}, prometheus.NewRegistry())
	for says, files := range map[string]contents{
		"[]":                          {"tokens": `{"the-token-of-bobby": {"tenant": "shop"}, "the-token-of-alice": "shop"}`},
		"their tokens: n1 against n2": {"tokens": `{"the-token-of-alice": "shop", "the-token-of-bobby": {"tenant": "shop", "may": ["read"]}}`},
		"that they trust":             {"ca": ca.Cert + otherCA.Cert},
		"their gossip keys":           {"gossip": key + "\n" + otherKey},
	} {
		write(healthy)
		write(files)
		must(t, b.Reload())
		if res := w.Compare(t.Context()); !strings.Contains(fmt.Sprint(w.Remarks()), says) || res.GetHalfChanged() == (says == "[]") || res.GetNodes()[0].GetTokensHash() != nil {
			t.Errorf("want %q: %v", says, res)
		}
	}
}

func TestRemovedAuthorityEndsItsConnections(t *testing.T) {
	t.Parallel()
	a, write := open(t, io.Discard)
	b, _ := open(t, io.Discard)
	go NewWatch(a, sets{"n1": a, "n2": b}, prometheus.NewRegistry()).Run(t.Context())
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer func() { _ = l.Close() }()
	go func() {
		if conn, err := a.Network.Listen(l, tlsnet.Raft).Accept(); err == nil {
			_, _ = io.WriteString(conn, "!")
		}
	}()
	conn, err := b.Network.Dial(t.Context(), l.Addr().String())
	must(t, err)
	_, err = conn.Read(make([]byte, 1))
	must(t, err)
	files := pair(otherCA.Issue(DefaultNodeName, time.Hour))
	files["ca"] = otherCA.Cert
	write(files)
	must(t, a.Reload())
	must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	_, err = io.ReadAll(conn)
	must(t, err)
}

func FuzzRing(f *testing.F) {
	f.Add("\ufeffNone\r\n" + key + " # new\n")
	f.Fuzz(func(t *testing.T, text string) {
		ring, err := parseRing(text)
		if err == nil && (checkStep(ring, ring) != nil || !slices.ContainsFunc(ring, func(key []byte) bool { return len(key) >= 16 })) {
			t.Errorf("%q gives %x", text, ring)
		}
	})
}

func TestListeningBeyondLoopbackNeedsTLSAndTokens(t *testing.T) {
	t.Parallel()
	files := TLS{Cert: "file", Key: "file", CA: "file"}
	for address, exposed := range map[string]bool{
		":7400": true, "0.0.0.0:7400": true, "[::]:7400": true, "node.example:7400": true,
		"127.0.0.2:7400": false, "[::1]:7400": false, "localhost:7400": false, "": false,
	} {
		for _, c := range []Config{{}, {Tokens: "file"}, {TLS: files}, {Tokens: "file", TLS: files}, {Insecure: true}} {
			c.Listeners, c.GossipKey = []string{"127.0.0.1:7403", address}, key
			refused := exposed && !c.Insecure && (c.Tokens == "" || c.TLS != files)
			if err := c.Validate(); (err != nil) != refused || refused && !strings.Contains(err.Error(), "--insecure") {
				t.Errorf("%+v: %v", c, err)
			}
		}
	}
	files.Optional = true
	for _, insecure := range []bool{false, true} {
		if err := (Config{TLS: files, Insecure: insecure}).Validate(); (err == nil) != insecure {
			t.Errorf("optional TLS, insecure %v: %v", insecure, err)
		}
	}
}

func TestCertificatesWarnInTheLastTenthOfTheirLife(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for says, life := range map[string]struct{ own, ca, quiet time.Duration }{
		"the node's certificate expires within 1 day":          {own: 9 * time.Hour, ca: 3650 * day, quiet: 8 * time.Hour},
		"the node's certificate expires within 30 days":        {own: 365 * day, ca: 3650 * day, quiet: 335 * day},
		"the certificate of the node's CA expires within 10 d": {own: 365 * day, ca: 100*day - time.Hour, quiet: 90*day - time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			authority := certs.NewAuthorityFor(life.ca)
			s, write := open(t, &log, contents{"ca": authority.Cert}, pair(authority.Issue(DefaultNodeName, life.own)))
			pause(t.Context(), life.quiet-time.Minute, nil)
			must(t, s.Reload())
			if strings.Contains(log.String(), "expires") || len(s.Problems("n1")) > 0 {
				t.Errorf("too early for %q: %s", says, &log)
			}
			pause(t.Context(), 2*time.Minute, nil)
			_, _ = s.Reload(), s.Reload()
			own := s.Describe()
			if strings.Count(log.String(), says) != 1 || !strings.Contains(fmt.Sprint(own.GetWarnings()), says) || len(own.GetProblems()) > 0 || len(s.Problems("n1")) != 1 {
				t.Errorf("want %q once; log %s; status %v", says, &log, own)
			}
			next := certs.NewAuthority()
			write(contents{"ca": next.Cert})
			write(pair(next.Issue(DefaultNodeName, time.Hour)))
			must(t, s.Reload())
			if problems := s.Problems("n1"); len(problems) > 0 {
				t.Errorf("after a renewal: %v", problems)
			}
		})
	}
}
