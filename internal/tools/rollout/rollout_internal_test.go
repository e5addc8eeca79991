package rollout

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// api serves a StatefulSet of three pods. An evicted pod is back at once, and then restarts at an interval, too
// quickly for a poll to find it down.
type api struct {
	evicted  map[string]time.Time
	restarts time.Duration
	stopped  map[string]string // by name: the revision of a pod in which only a sidecar runs
}

func (a api) RoundTrip(r *http.Request) (*http.Response, error) {
	const pod = `{"metadata": {"uid": %q, "labels": {"controller-revision-hash": %[1]q}},
		"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": %q}]}}`
	w, name := httptest.NewRecorder(), path.Base(r.URL.Path)
	switch at, replaced := a.evicted[name]; {
	case name == "writ":
		w.Body.WriteString(`{"spec": {"replicas": 3, "minReadySeconds": 10}, "status": {"updateRevision": "new"}}`)
	case name == "eviction":
		a.evicted[path.Base(path.Dir(r.URL.Path))] = time.Now()
	case r.Method == http.MethodDelete:
		delete(a.stopped, name)
		a.evicted[name] = time.Now()
	case a.stopped[name] != "":
		fmt.Fprintf(w.Body, `{"metadata": {"uid": "u", "labels": {"controller-revision-hash": %q}},
			"status": {"containerStatuses": [{"name": "proxy", "state": {"running": {}}}, {"name": "writ"}]}}`, a.stopped[name])
	case replaced:
		fmt.Fprintf(w.Body, pod, "new", at.Add(time.Since(at).Truncate(a.restarts)).Format(time.RFC3339))
	default:
		fmt.Fprintf(w.Body, pod, "old", "")
	}
	return w.Result(), nil
}

func TestPodsMustStayReady(t *testing.T) {
	t.Parallel()
	for restarts, want := range map[time.Duration]int{time.Hour: 3, 8 * time.Second: 1} {
		synctest.Test(t, func(t *testing.T) {
			a, start := api{map[string]time.Time{}, restarts, nil}, time.Now()
			kube := &Kube{tokenFile: os.DevNull, client: &http.Client{Transport: a}}
			err := (&Rollout{Kube: kube, StatefulSet: "writ", Wait: time.Minute, Out: io.Discard}).Run(t.Context())
			if len(a.evicted) != want || (err == nil) != (want == 3) || time.Since(start) < 30*time.Second {
				t.Errorf("with a restart every %v: %v after %v, evictions: %v", restarts, err, time.Since(start), a.evicted)
			}
		})
	}
}

func TestStoppedPodsAreRepairedUnlessTheNewSpecFails(t *testing.T) {
	t.Parallel()
	for revision, want := range map[string]int{"old": 3, "new": 0} {
		synctest.Test(t, func(t *testing.T) {
			a := api{map[string]time.Time{}, time.Hour, map[string]string{"writ-1": "old", "writ-2": revision}}
			kube := &Kube{tokenFile: os.DevNull, client: &http.Client{Transport: a}}
			err := (&Rollout{Kube: kube, StatefulSet: "writ", Wait: time.Minute, Out: io.Discard}).Run(t.Context())
			if len(a.evicted) != want || (err == nil) != (want == 3) {
				t.Errorf("beside a stopped pod with the %s spec: %v, replaced: %v", revision, err, a.evicted)
			}
		})
	}
}

func TestWhichNodesNeedAPod(t *testing.T) {
	t.Parallel()
	const active, removed = nodev1.NodeEntry_ACTIVE, nodev1.NodeEntry_REMOVED
	for _, c := range []struct {
		name         string
		state        nodev1.NodeEntry_State
		alive, votes bool
		needed       int
	}{
		{"writ-2", active, true, true, 0},
		{"writ-3", active, true, false, 4},
		{"writ-10", nodev1.NodeEntry_DRAINING, true, true, 11},
		{"writ-3", removed, true, true, 4},
		{"writ-3", removed, true, false, 0},
		{"writ-3", active, false, true, 4},
		{"writ-3", active, false, false, 0},
		{"writ-east-3", active, true, true, 0},
	} {
		shard := &nodev1.ShardStatus{ByLeader: true, Voters: []string{"writ-0"}}
		if c.votes {
			shard.Voters = append(shard.Voters, c.name)
		}
		s := &nodev1.StatusResponse{
			Meta:    &nodev1.MetaState{Nodes: map[string]*nodev1.NodeEntry{c.name: {State: c.state}}, Shards: []*nodev1.ShardPlacement{{}}},
			Members: []*nodev1.MemberStatus{{Name: c.name, Alive: c.alive}},
			Shards:  []*nodev1.ShardStatus{shard}, MetaVoters: []string{"writ-0"},
		}
		if _, needed := (&Rollout{StatefulSet: "writ"}).leftOut(s, 3); needed != c.needed {
			t.Errorf("%+v: %d pods are needed", c, needed)
		}
	}
}

func TestFewerPodsAreRefusedIfTheNodesCannotBeAsked(t *testing.T) {
	t.Parallel()
	r := Rollout{StatefulSet: "writ", Out: io.Discard, Resolves: func(_ context.Context, host string) bool { return host == "writ-4.writ-nodes" }}
	for pods, refused := range map[int]bool{3: true, 4: true, 5: false, 6: false} {
		if err := r.CheckPods(t.Context(), pods); (err != nil) != refused {
			t.Errorf("%d pods: %v", pods, err)
		}
	}
}
