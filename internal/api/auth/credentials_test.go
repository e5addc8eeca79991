package auth_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"writ/base/rpc"
	"writ/internal/api/auth"
)

func TestParseCredentials(t *testing.T) {
	t.Parallel()
	tests := map[string]struct{ table, problem string }{
		"short form":         {`{"secret-a": "a", "secret-b": "b"}`, ""},
		"long form":          {`{"secret-a": {"tenant": "a", "admin": true}}`, ""},
		"empty":              {`{}`, "no token"},
		"not an object":      {`["secret-a"]`, "JSON object"},
		"nothing":            {``, "it is empty"},
		"cut off":            {`{"secret-a": "a"`, "ends too early"},
		"mark at start":      {"\ufeff" + `{"secret-a": "a"}`, ""},
		"comma":              {"{\n\"secret-a\": \"a\",\n}", "at start of string (expecting '\"'), line 3"},
		"UTF-16":             {"\xff\xfe{\x00\"\x00t\x00\"\x00:\x00\"\x00a\x00\"\x00}\x00", ""},
		"trailing":           {`{"secret-a": "a"} {}`, "follows"},
		"twice":              {`{"secret-a": "a", "secret-a": "b"}`, "duplicate object member name, line 1"},
		"empty token":        {`{"": "a"}`, "token is empty"},
		"spaced token":       {`{"secret-a ": "a"}`, "entry 1: the token begins or ends with a space"},
		"spaced tenant":      {`{"secret-b": "b", "secret-a": {"tenant": "\u00a0a"}}`, "entry 2: the tenant"},
		"empty tenant":       {`{"secret-a": ""}`, "1 to 64 bytes"},
		"long tenant":        {`{"secret-a": "` + strings.Repeat("t", 65) + `"}`, "1 to 64 bytes"},
		"limited":            {`{"secret-a": {"name": "n", "tenant": "a", "may": ["read"], "kinds": ["k"], "tenants": ["b"]}}`, ""},
		"no such right":      {`{"secret-a": {"tenant": "a", "may": ["nodes"]}}`, "there is no permission"},
		"no rights":          {`{"secret-a": {"tenant": "a", "may": []}}`, "is empty"},
		"no kinds":           {`{"secret-a": {"tenant": "a", "kinds": []}}`, "must name kinds"},
		"admin and may":      {`{"secret-a": {"tenant": "a", "admin": true, "may": ["read"]}}`, "gives all permissions"},
		"view of a kind":     {`{"secret-a": {"tenant": "a", "may": ["lanes"], "kinds": ["k"]}}`, "two tokens"},
		"named as it is":     {`{"secret-a": {"tenant": "a", "name": "secret-a"}}`, "the token itself"},
		"short hash":         {`{"sha256:abcd": "a"}`, "64 hex digits"},
		"hash of nothing":    {`{"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855": "a"}`, "token is empty"},
		"date alone":         {`{"secret-a": {"tenant": "a", "expires": "2031-01-31"}}`, "with its zone"},
		"negative limit":     {`{"secret-a": {"tenant": "a", "limits": {"rate": -1}}}`, "positive whole number"},
		"unknown limit":      {`{"secret-a": {"tenant": "a", "limits": {"calls": 1}}}`, `"in_flight"`},
		"two limits":         {`{"secret-a": {"tenant": "a", "limits": {"rate": 1}}, "secret-b": {"tenant": "a", "limits": {"rate": 2}}}`, "state them once"},
		"limit as a float":   {`{"secret-a": {"tenant": "a", "limits": {"rate": 500.0, "streams": 1e2}}}`, ""},
		"fraction":           {`{"secret-a": {"tenant": "a", "limits": {"rate": 0.5}}}`, `"rate" in "limits" must be`},
		"quoted limit":       {`{"secret-a": {"tenant": "a", "limits": {"in_flight": "5"}}}`, `"in_flight" in "limits" must be`},
		"quoted admin":       {`{"secret-a": {"tenant": "a", "admin": "true"}}`, `"admin" must be true or false`},
		"may is no list":     {`{"secret-a": {"tenant": "a", "may": "read"}}`, `"may" must be a list`},
		"may has a number":   {`{"secret-a": {"tenant": "a", "may": ["read", 1]}}`, `"may" must be a list`},
		"capitalized admin":  {`{"secret-a": {"tenant": "a", "Admin": "true"}}`, `"admin" must be true or false`},
		"tenant is a number": {`{"secret-a": {"tenant": 7}}`, `"tenant" must be a string`},
		"number":             {`{"secret-a": 7}`, "must be a tenant"},
		"unknown field":      {`{"secret-a": {"tenant": "a", "root": true}}`, "must be a tenant"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			_, err := auth.ParseCredentials([]byte(tt.table))
			if tt.problem == "" {
				must(t, err)
				return
			}
			if err == nil || !strings.Contains(err.Error(), tt.problem) {
				t.Errorf("got %v, want %q", err, tt.problem)
			}
			if err != nil && strings.Contains(err.Error(), "secret-a") {
				t.Errorf("the error quotes a token: %v", err)
			}
		})
	}
}

func FuzzCredentials(f *testing.F) {
	f.Add(`{"t": {"tenant": "a", "may": ["read"], "kinds": ["k"], "tenants": ["b c"]}}`, "b%20c")
	f.Fuzz(func(t *testing.T, table, tenant string) {
		creds, err := auth.ParseCredentials([]byte(table))
		if err != nil {
			return
		}
		id, err := creds.Authenticate(metadata.NewIncomingContext(t.Context(), metadata.Pairs("authorization", "Bearer t", rpc.TenantHeader, tenant)))
		if err == nil && (id.Tenant == "" || id.May(auth.Nodes) || id.May(auth.View) && id.Kinds != nil) {
			t.Errorf("%+v", id)
		}
	})
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
