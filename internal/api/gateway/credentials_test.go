package gateway_test

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/internal/api/auth"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// TestTenants: the tenant is the token's, whatever the request says.
func TestTenants(t *testing.T) {
	t.Parallel()
	creds, err := auth.ParseCredentials([]byte(`{"ta": "a", "tb": {"tenant": "b"}, "to": {"tenant": "a", "admin": true}}`))
	must(t, err)
	tenants := make(chan string, 1)
	host := watched(func(_ context.Context, req *nodev1.ForwardRequest) {
		tenants <- req.GetTenant()
	})
	cl := start(t, setup{hosts: map[string]route.Executor{"n1": host}, leader: "n1", credentials: creds})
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
	creds, err := auth.ParseCredentials([]byte(`{"ta": "a", "to": {"tenant": "a", "admin": true}}`))
	must(t, err)
	cl := start(t, setup{hosts: map[string]route.Executor{"n1": echoes(1)}, leader: "n1", credentials: creds, admin: true})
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
