package gateway

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"writ/actors/entity"
)

func bearing(ctx context.Context, token string) context.Context {
	return metadata.NewIncomingContext(ctx, metadata.Pairs("authorization", "Bearer "+token))
}

func TestHashedTokenExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hash, end := fmt.Sprintf("sha256:%X", sha256.Sum256([]byte("secret"))), time.Now().Add(time.Hour)
		c := mustParse(t, fmt.Sprintf(`{%q: {"name": "job", "tenant": "a", "expires": %q}, "x": {"name": "weak", "tenant": "a"}}`, hash, end.Format(time.RFC3339)))
		if _, err := c.Authenticate(bearing(t.Context(), hash)); entity.ReasonOf(err) != entity.Unauthenticated {
			t.Errorf("the hash itself as a token: %v", err)
		}
		if w := fmt.Sprint(c.Warnings()); !strings.Contains(w, "weak") || strings.Contains(w, "job") || !c.NextExpiry().Equal(end) {
			t.Errorf("warnings %s, next expiry %v", w, c.NextExpiry())
		}
		err := c.awaitLoss(bearing(t.Context(), "secret"), Read) // as a stream does
		if entity.ReasonOf(err) != entity.Unauthenticated || !strings.Contains(err.Error(), "expired") || !time.Now().Equal(end) {
			t.Errorf("at %v: %v", time.Now(), err)
		}
		if w := fmt.Sprint(c.Warnings()); !strings.Contains(w, "job") || !c.NextExpiry().IsZero() {
			t.Errorf("warnings %s, next expiry %v", w, c.NextExpiry())
		}
	})
}

// Nodes compare this hash during a rolling upgrade, so it must stay what older versions compute.
func TestTableHashIsStable(t *testing.T) {
	t.Parallel()
	want := sha256.Sum256(fmt.Appendf(nil, `%x "a" ["read" "write" "view" "audit" "cluster" "contract" "lanes" "definitions" "crashes" "backup"] [] []`, sha256.Sum256([]byte("t"))))
	if _, got := mustParse(t, `{"t": {"tenant": "a", "admin": true}}`).Tokens(); !bytes.Equal(got, want[:]) {
		t.Errorf("got %x, want %x", got, want)
	}
}

func TestRefusalsAreLoggedWithinARate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := refusalLog{log: slog.New(slog.NewTextHandler(&out, nil))}
		refuse := func(host string) {
			l.note(WithPeer(t.Context(), host+":1"), "submit", entity.Unauthenticated, "no token")
		}
		for i := range 1000 {
			refuse("noisy")
			refuse(fmt.Sprint("host", i/10))
		}
		if lines := strings.Count(out.String(), "\n"); lines != refusalLines || strings.Count(out.String(), "from=noisy") != refusalLinesPerHost || l.unauthenticated != 2000 {
			t.Errorf("%d lines for %d refusals:\n%s", lines, l.unauthenticated, &out)
		}
		<-time.After(time.Minute)
		out.Reset()
		refuse("noisy")
		if !strings.Contains(out.String(), "from=noisy") || strings.Contains(out.String(), "unlogged_before=0") {
			t.Errorf("a minute later: %s", &out)
		}
	})
}

func TestFolded(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]bool{
		"k1, k1": true, "k1,k1": true, "k1 ,\tk1, k1": true, "a,b, a,b": true, ",": true,
		"k1": false, "": false, "g1, g2": false, "k1,": false, "a,a,b": false, "a,b,a": false, "k1, K1": false,
	} {
		if Folded(value) != want {
			t.Errorf("Folded(%q) is %v", value, !want)
		}
	}
}
