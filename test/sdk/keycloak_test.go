package sdk

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/base/syncutil"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/internal/tools/process"
	"writ/test/helpers/keycloak"
	"writ/test/helpers/secured"
)

// keycloakRenewals is like renewals, with the realm and the rules of docs/operate/signon.md.
type keycloakRenewals struct {
	*renewals
	provider *keycloak.Server
}

func TestKeycloakTokensRenewWithoutAFailedCall(t *testing.T) {
	if os.Getenv("WRIT_LONG") == "" {
		t.Skip("SKIP: starts Keycloak, and runs with WRIT_LONG=1")
	}
	t.Parallel()
	const expiries, lifespan = 10, 5 * time.Second // nodes accept a token for another 30 seconds
	r := keycloakRenewals{&renewals{T: t, dir: install(t), calls: map[string]int{}}, keycloak.Start(t)}
	r.provider.SetLifespan(lifespan)
	credentials := secured.New(t, secured.Options{Issuers: r.provider.Example("issuers.json")})
	credentials.Expect("reason=UNAUTHENTICATED")
	credentials.Expect("reason=NOT_EXECUTED")
	log := r.logger("nodes")
	r.cluster = credentials.Start(t, len(renewalNodes), func() []entity.Definer { return nil }, func(c *node.Config) { c.Logger = log })
	stopFetching := r.repeat(lifespan, r.fetch)
	finishLoad, awaitClients := r.startLoad()

	// Each token is fetched after the one before has expired, so even a stream that keeps its token sees ten expiries.
	for n := range expiries {
		token := r.newToken()
		r.awaitStatus(token, http.StatusOK)
		if n == expiries/2 {
			r.provider.RotateKey()
			if header(r.newToken()) == header(token) {
				t.Fatal("Keycloak still signs with its first key")
			}
		}
		r.awaitStatus(token, http.StatusUnauthorized)
	}

	stopFetching()
	r.provider.SetLifespan(time.Hour)
	r.fetch()
	r.outlastAnOutage()
	r.fetch()
	syncutil.Sleep(t.Context(), lifespan) // the load goes on with these tokens

	finishLoad()
	t.Logf("%d commands, each with one call", len(r.calls))
	r.must(credentials.SetIssuers("[]"))
	awaitClients()
}

// outlastAnOutage kills Keycloak until every node has failed to fetch a new key, and waits until all have recovered.
func (r keycloakRenewals) outlastAnOutage() {
	r.provider.RotateKey()
	token := r.newToken()
	r.provider.Kill()
	began := time.Now()
	if r.provider.FetchToken("shop", r.path("write")) == nil {
		r.Fatal("fetch-token has succeeded without Keycloak")
	}
	_, urls := r.addresses()
	for _, url := range urls {
		testutil.WaitFor(r, func(ctx context.Context) (string, error) {
			if err := r.hasStatus(ctx, url, token, http.StatusServiceUnavailable); err != nil {
				return "", err
			}
			metrics, err := process.Get(ctx, r.cluster.Credentials.HTTP(secured.View), url+"/metrics")
			if err == nil && !strings.Contains(metrics, `writ_issuer_refresh_failing{issuer="corp"} 1`) {
				err = fmt.Errorf("%s reports no failing refresh", url)
			}
			return metrics, err
		})
	}
	r.provider.Restart()
	r.Logf("Keycloak was down for %s", time.Since(began).Round(time.Second))
	r.awaitStatus(token, http.StatusOK)
}

// fetch gives the clients and the workers a new token each.
func (r keycloakRenewals) fetch() {
	for client, file := range map[string]string{"shop": "write", "worker": "work"} {
		if err := r.provider.FetchToken(client, r.path(file)); err != nil && r.Context().Err() == nil {
			r.Error(err)
		}
	}
}

// newToken returns a token like those of the clients.
func (r keycloakRenewals) newToken() string {
	r.must(r.provider.FetchToken("shop", r.path("probe")))
	token, err := os.ReadFile(r.path("probe"))
	r.must(err)
	return strings.TrimSpace(string(token))
}

// header returns the part of a token that names its key.
func header(token string) string {
	first, _, _ := strings.Cut(token, ".")
	return first
}

// awaitStatus waits until every node answers a read with a token with an HTTP status.
func (r keycloakRenewals) awaitStatus(token string, want int) {
	r.Helper()
	_, urls := r.addresses()
	for _, url := range urls {
		testutil.WaitFor(r, func(ctx context.Context) (bool, error) {
			err := r.hasStatus(ctx, url, token, want)
			if err != nil {
				syncutil.Sleep(ctx, time.Second) // each attempt is a TLS handshake
			}
			return true, err
		})
	}
}

func (r keycloakRenewals) hasStatus(ctx context.Context, url, token string, want int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/v1/go/film0", nil)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+token)
	res, err := r.cluster.Credentials.Transport().RoundTrip(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != want {
		return fmt.Errorf("%s answers %s, want %d", url, res.Status, want)
	}
	return nil
}
