package connectors_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"writ/connectors"
	"writ/connectors/all"
	"writ/test/servers"
)

// timeout is reached only by what hangs.
const timeout = 4 * time.Minute

// TestMain makes a certificate for 127.0.0.1 and trusts it, as an operator would a private CA.
func TestMain(m *testing.M) {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	self := &x509.Certificate{NotAfter: time.Now().Add(24 * time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	certificate, _ := x509.CreateCertificate(rand.Reader, self, self, key.Public(), key)
	private, _ := x509.MarshalPKCS8PrivateKey(key)
	file, err := os.CreateTemp("", "writ-certificate-")
	if err == nil {
		defer func() { _ = os.Remove(file.Name()) }()
		err = errors.Join(pem.Encode(file, &pem.Block{Type: "CERTIFICATE", Bytes: certificate}),
			pem.Encode(file, &pem.Block{Type: "PRIVATE KEY", Bytes: private}), file.Close(), os.Setenv("SSL_CERT_FILE", file.Name()))
	}
	if err = errors.Join(err, isolateFromAWS()); err != nil {
		panic(err)
	}
	m.Run()
}

// isolateFromAWS keeps the AWS SDK from the machine's credentials and from the metadata service.
func isolateFromAWS() (err error) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			err = errors.Join(err, os.Unsetenv(name))
		}
	}
	return errors.Join(err, os.Setenv("AWS_EC2_METADATA_DISABLED", "true"),
		os.Setenv("AWS_CONFIG_FILE", os.DevNull), os.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull))
}

// trusted is that certificate, for a server.
func trusted(t *testing.T) (file string, config *tls.Config) {
	t.Helper()
	if runtime.GOOS == "darwin" {
		t.Skip("macOS does not read SSL_CERT_FILE")
	}
	file = os.Getenv("SSL_CERT_FILE")
	pair, err := tls.LoadX509KeyPair(file, file)
	must(t, err)
	return file, &tls.Config{Certificates: []tls.Certificate{pair}}
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func says(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("%q is not in: %v", want, got)
	}
}

func within(tb testing.TB) context.Context {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), timeout)
	tb.Cleanup(cancel)
	return ctx
}

func always() answerFault { return answered }

// secrets are "password", and the given pairs of name and value.
func secrets(pairs ...string) connectors.Secrets {
	pairs = append(pairs, "password", servers.Password)
	return func(name string) (string, error) {
		for i := 0; i < len(pairs); i += 2 {
			if pairs[i] == name {
				return pairs[i+1], nil
			}
		}
		return "", fmt.Errorf("secret %s: %w", name, fs.ErrNotExist)
	}
}

func open(t *testing.T, connector, settings string, secrets connectors.Secrets) connectors.Connector {
	t.Helper()
	c, err := all.Connectors()[connector]([]byte(settings), secrets)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

// lane is the first n events of an account.
func lane(id string, n int) (events []connectors.Event) {
	for i := 1; i <= n; i++ {
		body, _ := json.Marshal(map[string]any{"reference": id, "amount_minor": i})
		h := sha256.Sum256(body)
		events = append(events, connectors.Event{
			ID:      fmt.Sprintf("%x-%x-%x-%x-%x", h[:4], h[4:6], h[6:8], h[8:10], h[10:16]),
			Cluster: "c", Tenant: "default", Sink: "out", Key: id, SourceKind: "account", SourceID: id,
			Epoch: 1, Sequence: uint64(i), Type: "writ.account.v1.Posted", Time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Body: body,
		})
	}
	return events
}

// send wants outcomes, such as "taken refused", and gives the last result.
func send(t *testing.T, c connectors.Connector, want string, events ...connectors.Event) connectors.Result {
	t.Helper()
	results := c.Send(within(t), events)
	var got []string
	for _, result := range results {
		got = append(got, result.Outcome.String())
	}
	last := results[len(results)-1]
	if strings.Join(got, " ") != want {
		t.Errorf("got %v (%s), want %s", got, last.Reason, want)
	}
	return last
}
