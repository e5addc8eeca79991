package gateway_test

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/internal/api/gateway"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

func TestParseCredentials(t *testing.T) {
	t.Parallel()
	tests := map[string]struct{ table, problem string }{
		"short form":      {`{"secret-a": "a", "secret-b": "b"}`, ""},
		"long form":       {`{"secret-a": {"tenant": "a", "admin": true}}`, ""},
		"empty":           {`{}`, "no token"},
		"not an object":   {`["secret-a"]`, "JSON object"},
		"nothing":         {``, "it is empty"},
		"cut off":         {`{"secret-a": "a"`, "ends too early"},
		"mark at start":   {"\ufeff" + `{"secret-a": "a"}`, ""},
		"comma":           {"{\n\"secret-a\": \"a\",\n}", "a comma too many, line 3"},
		"UTF-16":          {"\xff\xfe{\x00\"\x00t\x00\"\x00:\x00\"\x00a\x00\"\x00}\x00", ""},
		"trailing":        {`{"secret-a": "a"} {}`, "follows"},
		"twice":           {`{"secret-a": "a", "secret-a": "b"}`, "entry 2: the token is already in an earlier entry"},
		"empty token":     {`{"": "a"}`, "token is empty"},
		"spaced token":    {`{"secret-a ": "a"}`, "entry 1: the token begins or ends with a space"},
		"spaced tenant":   {`{"secret-b": "b", "secret-a": {"tenant": "\u00a0a"}}`, "entry 2: the tenant"},
		"empty tenant":    {`{"secret-a": ""}`, "1 to 64 bytes"},
		"long tenant":     {`{"secret-a": "` + strings.Repeat("t", 65) + `"}`, "1 to 64 bytes"},
		"limited":         {`{"secret-a": {"name": "n", "tenant": "a", "may": ["read"], "kinds": ["k"], "tenants": ["b"]}}`, ""},
		"no such right":   {`{"secret-a": {"tenant": "a", "may": ["nodes"]}}`, "there is no permission"},
		"no rights":       {`{"secret-a": {"tenant": "a", "may": []}}`, "is empty"},
		"no kinds":        {`{"secret-a": {"tenant": "a", "kinds": []}}`, "must name kinds"},
		"admin and may":   {`{"secret-a": {"tenant": "a", "admin": true, "may": ["read"]}}`, "gives all permissions"},
		"view of a kind":  {`{"secret-a": {"tenant": "a", "may": ["lanes"], "kinds": ["k"]}}`, "two tokens"},
		"named as it is":  {`{"secret-a": {"tenant": "a", "name": "secret-a"}}`, "the token itself"},
		"short hash":      {`{"sha256:abcd": "a"}`, "64 hex digits"},
		"hash of nothing": {`{"sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855": "a"}`, "token is empty"},
		"date alone":      {`{"secret-a": {"tenant": "a", "expires": "2031-01-31"}}`, "with its zone"},
		"negative limit":  {`{"secret-a": {"tenant": "a", "limits": {"rate": -1}}}`, "positive whole number"},
		"unknown limit":   {`{"secret-a": {"tenant": "a", "limits": {"calls": 1}}}`, `"in_flight"`},
		"two limits":      {`{"secret-a": {"tenant": "a", "limits": {"rate": 1}}, "secret-b": {"tenant": "a", "limits": {"rate": 2}}}`, "state them once"},
		"number":          {`{"secret-a": 7}`, "must be a tenant"},
		"unknown field":   {`{"secret-a": {"tenant": "a", "root": true}}`, "must be a tenant"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			_, err := gateway.ParseCredentials([]byte(tt.table))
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

// TestTenants: the tenant is the token's, whatever the request says.
func TestTenants(t *testing.T) {
	t.Parallel()
	creds, err := gateway.ParseCredentials([]byte(`{"ta": "a", "tb": {"tenant": "b"}, "to": {"tenant": "a", "admin": true}}`))
	must(t, err)
	tenants := make(chan string, 1)
	host := echoes(1)
	answer := host.forward
	host.forward = func(c context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		tenants <- req.GetTenant()
		return answer(c, req)
	}
	cl := start(t, setup{hosts: map[string]gateway.Host{"n1": host}, leader: "n1", credentials: creds})
	client := cl.client("n1")
	tests := map[string]struct {
		authorization []string
		tenant        string
		text          string
	}{
		"tenant a":        {[]string{"Bearer ta"}, "a", ""},
		"tenant b":        {[]string{"bearer  tb "}, "b", ""},
		"admin":           {[]string{"Bearer to"}, "a", ""},
		"none":            {nil, "", "authorization: Bearer TOKEN"},
		"unknown":         {[]string{"Bearer tc"}, "", "token table"},
		"a tenant's name": {[]string{"Bearer a"}, "", "token table"},
		"another scheme":  {[]string{"Basic dGE="}, "", "Bearer TOKEN"},
		"two":             {[]string{"Bearer ta", "Bearer tb"}, "", "send one authorization"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			c := ctx(t)
			for _, v := range tt.authorization {
				c = metadata.AppendToOutgoingContext(c, "authorization", v)
			}
			c = metadata.AppendToOutgoingContext(c, "tenant", "evil")
			_, err := client.Submit(c, deposit("k"))
			if tt.text == "" {
				must(t, err)
				if got := <-tenants; got != tt.tenant {
					t.Errorf("tenant %q, want %q", got, tt.tenant)
				}
				return
			}
			refusedBy := map[string]error{"submit": err}
			_, refusedBy["read"] = client.Read(c, &writv1.ReadRequest{Entity: deposit("k").GetEntity()})
			_, refusedBy["outcome"] = client.Outcome(c, &writv1.OutcomeRequest{})
			_, refusedBy["cancel"] = client.Cancel(c, &writv1.OutcomeRequest{})
			stream, err := client.SubmitStream(c)
			must(t, err)
			_, refusedBy["stream"] = stream.Recv()
			for call, err := range refusedBy {
				if code, reason, _, _ := info(err); code != codes.Unauthenticated || reason != "UNAUTHENTICATED" || !strings.Contains(err.Error(), tt.text) {
					t.Errorf("%s: %v", call, err)
				}
			}
		})
	}
}

// The operators' service, which the composition root adds, is guarded here.
func TestAdmin(t *testing.T) {
	t.Parallel()
	creds, err := gateway.ParseCredentials([]byte(`{"ta": "a", "to": {"tenant": "a", "admin": true}}`))
	must(t, err)
	cl := start(t, setup{hosts: map[string]gateway.Host{"n1": echoes(1)}, leader: "n1", credentials: creds, admin: true})
	admin := nodev1.NewAdminServiceClient(cl.conns["n1"])
	for token, want := range map[string]codes.Code{"": codes.Unauthenticated, "ta": codes.PermissionDenied, "to": codes.Unimplemented} {
		c := ctx(t)
		if token != "" {
			c = metadata.AppendToOutgoingContext(c, "authorization", "Bearer "+token)
		}
		_, err := admin.Status(c, &nodev1.StatusRequest{})
		if code, _, _, _ := info(err); code != want {
			t.Errorf("token %q: %v, want %v", token, err, want)
		}
		stream, err := admin.ListLanes(c, &nodev1.ListLanesRequest{})
		must(t, err)
		if _, err := stream.Recv(); status.Code(err) != want {
			t.Errorf("token %q, stream: %v, want %v", token, err, want)
		}
	}
}

func FuzzCredentials(f *testing.F) {
	f.Add(`{"t": {"tenant": "a", "may": ["read"], "kinds": ["k"], "tenants": ["b c"]}}`, "b%20c")
	f.Fuzz(func(t *testing.T, table, tenant string) {
		creds, err := gateway.ParseCredentials([]byte(table))
		if err != nil {
			return
		}
		id, err := creds.Authenticate(metadata.NewIncomingContext(t.Context(), metadata.Pairs("authorization", "Bearer t", gateway.TenantHeader, tenant)))
		if err == nil && (id.Tenant == "" || id.May(gateway.Nodes) || id.May(gateway.View) && id.Kinds != nil) {
			t.Errorf("%+v", id)
		}
	})
}
