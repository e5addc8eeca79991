package tenantguard_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/entity"
	"writ/internal/api/auth"
	"writ/internal/api/keys"
	"writ/internal/services/tenantguard"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// surroundings are the peers and shards of a guard. The test with real nodes is TestAddTokens.
type surroundings struct {
	mu sync.Mutex
	// peers maps each live peer to "open", "secured", "frozen" or "unreachable".
	peers map[string]string
	// stale and current say which tenants have entities on any replica, and on the leaders.
	stale, current map[string]bool
	shardsDown     bool
	calls          int
	log            bytes.Buffer
}

func (s *surroundings) change(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (s *surroundings) Write(line []byte) (n int, err error) {
	s.change(func() { n, err = s.log.Write(line) })
	return n, err
}

func (s *surroundings) livePeers() (names []string) {
	s.change(func() { names = slices.Collect(maps.Keys(s.peers)) })
	return names
}

func (s *surroundings) keysOf(ctx context.Context, node string) (*nodev1.NodeKeys, error) {
	var state string
	s.change(func() { state = s.peers[node]; s.calls++ })
	switch state {
	case "open":
		return &nodev1.NodeKeys{}, nil
	case "secured":
		return &nodev1.NodeKeys{Tokens: 1}, nil
	case "frozen":
		<-ctx.Done()
	}
	return nil, errors.New("no answer")
}

func (s *surroundings) list(_ context.Context, tenant string, req *writv1.ListRequest) (*writv1.ListResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	if s.shardsDown {
		return nil, errors.New("no replica answers")
	}
	if s.stale[tenant] || s.current[tenant] && req.GetConsistency() == writv1.Consistency_LINEARIZABLE {
		return &writv1.ListResponse{Entities: []*writv1.Entity{{}}}, nil
	}
	return &writv1.ListResponse{}, nil
}

func (s *surroundings) guard(t *testing.T, scheduled ...string) *tenantguard.Guard {
	t.Helper()
	kind := entity.NewKind[*accountv1.Balance]("till")
	entity.Handle(kind, func(_ *entity.Context, b *accountv1.Balance, _ *accountv1.Deposit) (*accountv1.Balance, error) {
		return b, nil
	})
	for _, tenant := range scheduled {
		entity.Singleton(kind, "main", "close", entity.Timer{CatchUp: entity.CatchUpOnce, Every: time.Hour, Command: &accountv1.Deposit{}}, tenant)
	}
	registry, err := entity.NewRegistry(kind)
	credentials, badTokens := auth.ParseCredentials([]byte(`{"a": "acme", "r": {"tenant": "default", "may": ["read"]}}`))
	if err := errors.Join(err, badTokens); err != nil {
		t.Fatal(err)
	}
	g := tenantguard.New(tenantguard.Config{
		Credentials: credentials, Registry: registry, Peers: s.livePeers, WithoutTokens: keys.NewPeers(s.keysOf).WithoutTokens, List: s.list,
		CaughtUp: func() bool { return len(s.livePeers()) > 0 }, Logger: slog.New(slog.NewTextHandler(s, nil)),
	})
	go g.Run(t.Context())
	return g
}

func TestFirstCall(t *testing.T) {
	old := map[string]bool{"default": true}
	for name, c := range map[string]struct {
		*surroundings
		refused bool
	}{
		"open peer":           {&surroundings{peers: map[string]string{"n2": "open", "n3": "frozen"}, stale: old}, true},
		"replicas are behind": {&surroundings{peers: map[string]string{"n2": "open"}, current: old}, true},
		"no old data":         {&surroundings{peers: map[string]string{"n2": "open"}}, false},
		"tenant has entities": {&surroundings{peers: map[string]string{"n2": "open"}, stale: map[string]bool{"default": true, "acme": true}}, false},
		"silent peers":        {&surroundings{peers: map[string]string{"n2": "frozen", "n3": "unreachable"}, stale: old}, false},
		"silent shards":       {&surroundings{peers: map[string]string{"n2": "open"}, stale: old, shardsDown: true}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if err := c.guard(t).Check(t.Context(), "acme", auth.Write); (err != nil) != c.refused {
					t.Errorf("got %v", err)
				}
			})
		})
	}
}

func TestStartingNodeAsksFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &surroundings{peers: map[string]string{}, stale: map[string]bool{"default": true}}
		g := s.guard(t)
		if g.Check(t.Context(), "acme", auth.Write) == nil || g.Check(t.Context(), "acme", auth.Read) != nil {
			t.Error("a node that is alone must refuse commands, and let reads pass")
		}
		s.change(func() { s.peers["n2"] = "unreachable" })
		time.AfterFunc(time.Second, func() { s.change(func() { s.peers["n2"] = "open" }) })
		for range 30 {
			if g.Check(t.Context(), "acme", auth.Write) == nil {
				t.Fatal("a command has passed before the peer answered")
			}
			<-time.After(100 * time.Millisecond)
		}
	})
}

func TestSecuredClusterIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &surroundings{peers: map[string]string{"n2": "secured"}, stale: map[string]bool{"default": true}}
		g := s.guard(t)
		<-time.After(time.Minute)
		s.change(func() { s.calls = 0 })
		<-time.After(time.Hour)
		err := g.Check(t.Context(), "acme", auth.Write)
		s.change(func() {
			if err != nil || s.calls > 0 || strings.Count(s.log.String(), "has entities, but no token") != 1 {
				t.Errorf("error %v, %d calls, and the log:\n%s", err, s.calls, &s.log)
			}
		})
	})
}

func TestSchedulesWarn(t *testing.T) {
	for tenant, warns := range map[string]bool{"default": true, "acme": false} {
		synctest.Test(t, func(t *testing.T) {
			warning, err := new(surroundings).guard(t, tenant).Warning(t.Context())
			if err != nil || strings.Contains(warning, "kind till: its schedules") != warns {
				t.Errorf("a schedule in %s gives %q, %v", tenant, warning, err)
			}
		})
	}
}
