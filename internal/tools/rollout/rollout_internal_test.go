package rollout

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"testing"
	"testing/synctest"
	"time"
)

// api serves a StatefulSet of three pods. An evicted pod is back at once, and then restarts at an interval, too
// quickly for a poll to find it down.
type api struct {
	evicted  map[string]time.Time
	restarts time.Duration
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
			a, start := api{map[string]time.Time{}, restarts}, time.Now()
			kube := &Kube{tokenFile: os.DevNull, client: &http.Client{Transport: a}}
			err := (&Rollout{Kube: kube, StatefulSet: "writ", Wait: time.Minute, Out: io.Discard}).Run(t.Context())
			if len(a.evicted) != want || (err == nil) != (want == 3) || time.Since(start) < 30*time.Second {
				t.Errorf("with a restart every %v: %v after %v, evictions: %v", restarts, err, time.Since(start), a.evicted)
			}
		})
	}
}
