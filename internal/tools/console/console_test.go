package console_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"writ/internal/tools/console"
)

func TestRedirectKeepsAPathPrefix(t *testing.T) {
	t.Parallel()
	proxy := http.StripPrefix("/writ", console.New(console.Config{}))
	for _, path := range []string{"/writ/", "/writ/console"} {
		req, res := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil), httptest.NewRecorder()
		proxy.ServeHTTP(res, req)
		if to, err := req.URL.Parse(res.Header().Get("Location")); err != nil || to.Path != "/writ/console/" {
			t.Errorf("%s leads to %v (%v)", path, to, err)
		}
	}
}
