package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Status is the health and the metrics of a mirror. It is a prometheus.Collector, and safe for concurrent use.
type Status struct {
	maxLag                                   time.Duration
	lag, copying, problems, entities, errors *prometheus.Desc
	connected                                *prometheus.Desc

	mu sync.Mutex
	// clusterError is why the kinds could not be read, or why their cluster was not admitted.
	clusterError error
	tables       map[string]*tableStatus
}

// tableStatus is the status of one table. Its fields are guarded by the lock of its Status.
type tableStatus struct {
	mu    *sync.Mutex
	began time.Time
	// complete is zero while it is not known that the table has ever been complete.
	complete                   time.Time
	copying                    bool
	problems, entities, errors int64
	err                        error
}

// NewStatus returns the status of a mirror that has not started.
func NewStatus(maxLag time.Duration) *Status {
	desc := func(name, help string) *prometheus.Desc { return prometheus.NewDesc(name, help, []string{"kind"}, nil) }
	return &Status{
		maxLag: maxLag, clusterError: errors.New("the mirror is starting"), tables: map[string]*tableStatus{},
		connected: prometheus.NewDesc("writ_mirror_connected", "1 if a mirror has reached its cluster at the last attempt, and may write its tables.", nil, nil),
		lag:       desc("writ_mirror_lag_seconds", "Time since the moment up to which a mirror's table has all changes, or since the mirror started if that is not known."),
		copying:   desc("writ_mirror_copying", "1 while a mirror copies all entities of the kind."),
		problems:  desc("writ_mirror_problems", "Entities with a value that the mirror could not store in PostgreSQL."),
		entities:  desc("writ_mirror_entities_total", "States and deletions that a mirror has committed."),
		errors:    desc("writ_mirror_errors_total", "Attempts of a mirror that failed, in the cluster or in PostgreSQL."),
	}
}

func (s *Status) add(kind string) *tableStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tables[kind] = &tableStatus{mu: &s.mu, began: time.Now()}
	return s.tables[kind]
}

func (s *Status) remove(kind string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.tables, kind)
}

func (s *Status) setClusterError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clusterError = err
}

func (t *tableStatus) set(at progress) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.copying, t.problems = at.copying, at.problems
	if at.lag != nil {
		t.complete = time.Now().Add(-*at.lag)
	}
}

// note counts committed entities. The error says what the table still lacks, or is nil.
func (t *tableStatus) note(entities int, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.entities += int64(entities)
	t.err = err
}

func (t *tableStatus) fail(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.errors++
	t.err = err
}

func (t *tableStatus) lag() time.Duration { return time.Since(cmp.Or(t.complete, t.began)) }

// allFailWith reports whether the last attempt of every table has failed with an error.
func (s *Status) allFailWith(target error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !slices.ContainsFunc(slices.Collect(maps.Values(s.tables)), func(t *tableStatus) bool { return !errors.Is(t.err, target) })
}

// Totals returns the number of tables, and of entities that have a problem.
func (s *Status) Totals() (tables int, problems int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.tables {
		problems += t.problems
	}
	return len(s.tables), problems
}

// Copying reports whether any table is being copied.
func (s *Status) Copying() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Values(s.tables)), func(t *tableStatus) bool { return t.copying })
}

// unready returns a line for each reason why the tables are not up to date.
func (s *Status) unready() (reasons string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clusterError != nil {
		reasons = fmt.Sprintf("not ready: %v\n", s.clusterError)
	}
	for _, kind := range slices.Sorted(maps.Keys(s.tables)) {
		switch t := s.tables[kind]; {
		case t.err != nil:
			reasons += fmt.Sprintf("not ready: kind %s: %v\n", kind, t.err)
		case t.copying || t.complete.IsZero():
			reasons += fmt.Sprintf("not ready: kind %s is being copied\n", kind)
		case t.lag() > s.maxLag:
			reasons += fmt.Sprintf("not ready: kind %s is %v behind\n", kind, t.lag().Round(time.Second))
		}
	}
	return reasons
}

// Describe implements prometheus.Collector.
func (s *Status) Describe(to chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{s.connected, s.lag, s.copying, s.problems, s.entities, s.errors} {
		to <- desc
	}
}

// Collect implements prometheus.Collector.
func (s *Status) Collect(to chan<- prometheus.Metric) {
	s.mu.Lock()
	defer s.mu.Unlock()
	asNumber := map[bool]float64{true: 1}
	to <- prometheus.MustNewConstMetric(s.connected, prometheus.GaugeValue, asNumber[s.clusterError == nil])
	for kind, t := range s.tables {
		to <- prometheus.MustNewConstMetric(s.lag, prometheus.GaugeValue, t.lag().Seconds(), kind)
		to <- prometheus.MustNewConstMetric(s.copying, prometheus.GaugeValue, asNumber[t.copying], kind)
		to <- prometheus.MustNewConstMetric(s.problems, prometheus.GaugeValue, float64(t.problems), kind)
		to <- prometheus.MustNewConstMetric(s.entities, prometheus.CounterValue, float64(t.entities), kind)
		to <- prometheus.MustNewConstMetric(s.errors, prometheus.CounterValue, float64(t.errors), kind)
	}
}

// Handler serves the metrics, and the health checks under the same paths as a node.
func (s *Status) Handler() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok\n") })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		reasons := s.unready()
		if reasons != "" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, cmp.Or(reasons, "ready\n"))
	})
	return mux
}
