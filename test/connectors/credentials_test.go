package connectors_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"writ/connectors"
	"writ/test/servers"
)

// selfSigned is a certificate for 127.0.0.1 that the system does not trust, with its key.
func selfSigned(t *testing.T) string {
	t.Helper()
	return validFor(t, time.Hour)
}

func validFor(t *testing.T, lifetime time.Duration) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	self := &x509.Certificate{NotAfter: time.Now().Add(lifetime), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	certificate, err := x509.CreateCertificate(rand.Reader, self, self, key.Public(), key)
	must(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})) + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
}

func TestClientCertificates(t *testing.T) {
	t.Parallel()
	server, client, untrusted := selfSigned(t), selfSigned(t), selfSigned(t)
	pair, err := tls.X509KeyPair([]byte(server), []byte(server))
	must(t, err)
	config := &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
	config.ClientCAs.AppendCertsFromPEM([]byte(client))
	secure := func(t *testing.T, addr string) string {
		t.Helper()
		return proxy(tls.NewListener(servers.Listen(t), config), addr, "", always)
	}
	file := func(name, text string) string {
		name = filepath.Join(t.TempDir(), name)
		must(t, os.WriteFile(name, []byte(text), 0o600))
		return name
	}
	serverFile, clientFile := file("server", server), file("client", client)
	for _, connector := range []string{"http", "webhook", "s3", "redis", "mail", "kafka", "nats"} {
		t.Run(connector, func(t *testing.T) {
			t.Parallel()
			var settings string
			switch connector {
			case "http":
				settings = `"unknown": "park", "url": "https://` + secure(t, serve(t, mirror)) + `"`
			case "webhook":
				settings = `"url": "https://` + secure(t, serve(t, mirror)) + `"`
			case "s3":
				settings = `"access_key": "writ", "secret_key": "secret:password", "url": "https://` + secure(t, servers.MinIO(t, "events")) + `/events"`
			case "redis":
				settings = `"tls": true, "stream": "s", "password": "secret:password", "server": "` + secure(t, servers.Redis(t)) + `"`
			case "mail":
				settings = `"tls": "implicit", "from": "a@example.com", "to": "b@example.com", "user": "writ", "password": "secret:password",
					"server": "` + secure(t, servers.SMTP(t, "").Addr) + `"`
			case "kafka":
				cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"), kfake.TLS(config))
				must(t, err)
				t.Cleanup(cluster.Close)
				settings = `"tls": true, "topic": "t", "brokers": ["` + cluster.ListenAddrs()[0] + `"]`
			case "nats":
				addr := servers.NATSWith(t, fmt.Sprintf("tls {cert_file: %q, key_file: %[1]q, ca_file: %q, verify: true, timeout: 60}", serverFile, clientFile))
				addStream(t, addr, &nats.StreamConfig{Name: "s"}, nats.RootCAs(serverFile), nats.ClientCert(clientFile, clientFile))
				settings = `"tls": true, "subject": "s", "servers": ["` + addr + `"]`
			}
			var vault atomic.Value
			c := open(t, connector, `{"ca": "secret:ca", "client_cert": "secret:client", "client_key": "secret:client", `+settings+`}`,
				func(name string) (string, error) { return vault.Load().(connectors.Secrets)(name) })
			says(t, c.Promise().Secrets, "ca client")
			for _, wrong := range []connectors.Secrets{secrets("ca", untrusted, "client", client), secrets("ca", server, "client", untrusted), secrets("ca", "no PEM", "client", client)} {
				vault.Store(wrong)
				equal(t, "the check fails", c.Check(within(t)) != nil, true)
			}
			vault.Store(secrets("ca", server, "client", client)) // renewed, without a new connector
			must(t, c.Check(within(t)))
			send(t, c, "taken", lane("a", 1)...)
		})
	}
}

// tokenEndpoint issues the tokens token-number-1, token-number-2 and so on, and returns its setting.
func tokenEndpoint(t *testing.T) (setting string) {
	t.Helper()
	var issued atomic.Int32
	addr := serve(t, func(w http.ResponseWriter, r *http.Request) {
		id, secret, _ := r.BasicAuth()
		if id != "shop" || secret != servers.Password || r.FormValue("grant_type") != "client_credentials" || r.FormValue("scope") != "a b" || r.FormValue("audience") != "api" {
			http.Error(w, "invalid_client "+r.FormValue("client_secret"), http.StatusUnauthorized)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"access_token": "token-number-%d", "token_type": "Bearer", "expires_in": 3600}`, issued.Add(1))
	})
	return `"oauth": {"token_url": "http://` + addr + `", "client_id": "shop", "client_secret": "secret:password", "scopes": ["a", "b"], "params": {"audience": "api"}}`
}

func TestOAuth(t *testing.T) {
	t.Parallel()
	var valid atomic.Value
	valid.Store("Bearer token-number-1")
	settings := `{"key_window": "1h", ` + tokenEndpoint(t) + `, "url": "http://` + serve(t, func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); got != valid.Load() {
			http.Error(w, got, http.StatusUnauthorized)
		}
	}) + `"}`
	c := open(t, "http", settings, secrets())
	send(t, c, "taken taken taken", lane("a", 3)...) // with one token
	valid.Store("Bearer token-number-2")
	equal(t, "a revoked token", send(t, c, "trouble", lane("b", 1)...).Reason, "401 Unauthorized: Bearer [secret]")
	send(t, c, "taken", lane("b", 1)...)

	wrong := open(t, "http", settings, secrets("password", "WrongWrong"))
	says(t, send(t, wrong, "trouble", lane("c", 1)...).Reason, "invalid_client [secret]")
	says(t, wrong.Check(within(t)), "no OAuth token")
}

// franz-go's broker knows neither mechanism, so the test answers the login itself.
func TestKafkaLoginWithoutPassword(t *testing.T) {
	useRole(t)
	t.Setenv("AWS_REGION", "eu-west-1")
	_, config := trusted(t)
	for mechanism, want := range map[string]string{"AWS_MSK_IAM": "/eu-west-1/kafka-cluster/aws4_request", "OAUTHBEARER": "auth=Bearer token-number-1\x01logicalCluster=lkc-1"} {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"), kfake.TLS(config))
		must(t, err)
		t.Cleanup(cluster.Close)
		var login atomic.Value
		cluster.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
			cluster.KeepControl()
			switch request := request.(type) {
			case *kmsg.SASLHandshakeRequest:
				response := request.ResponseKind().(*kmsg.SASLHandshakeResponse)
				if request.Mechanism != mechanism {
					response.ErrorCode = kerr.UnsupportedSaslMechanism.Code
				}
				return response, nil, true
			case *kmsg.SASLAuthenticateRequest:
				login.Store(string(request.SASLAuthBytes))
				response := request.ResponseKind().(*kmsg.SASLAuthenticateResponse)
				if mechanism == "AWS_MSK_IAM" {
					response.SASLAuthBytes = []byte(`{"version": "2020_10_22"}`)
				}
				return response, nil, true
			}
			return nil, nil, false
		})
		settings := `{"brokers": ["` + cluster.ListenAddrs()[0] + `"], "topic": "t", "tls": true, "sasl": "` + mechanism + `"`
		if mechanism == "OAUTHBEARER" {
			settings += `, "sasl_extensions": {"logicalCluster": "lkc-1"}, ` + tokenEndpoint(t)
		}
		c := open(t, "kafka", settings+"}", secrets())
		send(t, c, "taken", lane("a", 1)...)
		says(t, login.Load(), want)
		equal(t, "the role's session token is sent", strings.Contains(fmt.Sprint(login.Load()), "session-"), mechanism == "AWS_MSK_IAM")
	}
}
