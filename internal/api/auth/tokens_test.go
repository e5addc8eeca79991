package auth

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/metadata"

	"writ/base/model"
)

func mustParse(t *testing.T, table string) *Credentials {
	t.Helper()
	c, err := ParseCredentials([]byte(table))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func bearing(ctx context.Context, token string) context.Context {
	return metadata.NewIncomingContext(ctx, metadata.Pairs("authorization", "Bearer "+token))
}

func TestHashedTokenExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hash, end := fmt.Sprintf("sha256:%X", sha256.Sum256([]byte("secret"))), time.Now().Add(time.Hour)
		c := mustParse(t, fmt.Sprintf(`{%q: {"name": "job", "tenant": "a", "expires": %q}, "x": {"name": "weak", "tenant": "a"}}`, hash, end.Format(time.RFC3339)))
		if _, err := c.Authenticate(bearing(t.Context(), hash)); model.ReasonOf(err) != model.Unauthenticated {
			t.Errorf("the hash itself as a token: %v", err)
		}
		if w := fmt.Sprint(c.Warnings()); w != "[]" || !c.NextExpiry().Equal(end) {
			t.Errorf("warnings %s, next expiry %v", w, c.NextExpiry())
		}
		err := c.AwaitLoss(bearing(t.Context(), "secret"), Read) // as a stream does
		if model.ReasonOf(err) != model.Unauthenticated || !strings.Contains(err.Error(), "expired") || !time.Now().Equal(end) {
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
