package telemetry

import (
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"

	"writ/actors"
	"writ/actors/sink"
	"writ/base/metastate"
	"writ/base/observe"
	"writ/base/system"
	"writ/connectors"
	"writ/internal/node/background"
	"writ/internal/node/localnode"
	"writ/internal/services/crashloop"
	"writ/internal/services/verify"
	"writ/persistence/replica"
	writv1 "writ/proto/writ/v1"
)

// Metrics holds all Prometheus metrics of one node.
type Metrics struct {
	// Registry is what /metrics serves. Components with collectors of their own register them here.
	Registry *prometheus.Registry
	// Application holds the metrics whose labels come from the application.
	Application *observe.MetricTable

	runtime  *runtimeMetrics
	meter    *meter
	requests *requests
	sinks    *sinkMetrics
}

// NewMetrics registers the metrics that components update as they work. [Metrics.Collect] adds
// those that are read at each scrape.
func NewMetrics() *Metrics {
	r := prometheus.NewRegistry()
	meter := newMeter(r)
	m := &Metrics{Registry: r, runtime: newRuntimeMetrics(r, meter.pending), meter: meter, requests: newRequests(), sinks: newSinkMetrics()}
	r.MustRegister(m.requests.total, m.requests.seconds, m.sinks.replays, m.sinks.duplicates)
	m.Application = observe.NewMetricTable()
	m.History().Application = observe.NewHistory(m.Application, time.Now())
	r.MustRegister(newApplicationCollector(m.Application))
	return m
}

// Runtime returns the counters of the entity runtime.
func (m *Metrics) Runtime() actors.Metrics { return m.runtime }

// ForgetKind removes the series of a kind that no longer exists.
func (m *Metrics) ForgetKind(kind string) {
	m.Application.ForgetKind(kind)
	m.runtime.labelled[actors.HandlerFailures].DeleteLabelValues(kind)
}

// History returns the samples of the last hour.
func (m *Metrics) History() *History { return &m.requests.history }

// MeasureProposals wraps a shard's leadership so that its proposals are timed.
func (m *Metrics) MeasureProposals(l *replica.Leadership, shard uint32) actors.Leadership {
	return m.meter.leadership(l, shard)
}

// OldestCommit returns how long the oldest command has waited for its commit, or 0 if none is waiting.
func (m *Metrics) OldestCommit() time.Duration { return m.meter.oldestPending() }

// CallsSlow reports whether most of the commands and reads since its last call were slow.
func (m *Metrics) CallsSlow() bool { return m.requests.slowLead.Swap(0) > 0 }

// MeasureFlush times one flush of a store.
func (m *Metrics) MeasureFlush() (ended func()) { return m.meter.flushing() }

// CountCacheMiss counts a read of a shard file that has waited for the disk.
func (m *Metrics) CountCacheMiss() {
	m.meter.misses.Inc()
	m.History().cacheMisses.Add(1)
}

// MeasureHTTP makes a server count and time its responses.
func (m *Metrics) MeasureHTTP(server *http.Server) { m.requests.http(server) }

// ObserveBatched counts and times a command of an HTTP batch, as if it had come alone.
func (m *Metrics) ObserveBatched(status int, took time.Duration) {
	m.requests.answered("submit", status, took)
}

// ObserveGRPC is a gateway.Observer.
func (m *Metrics) ObserveGRPC(method string, code codes.Code, took time.Duration) {
	m.requests.grpc(method, code, took)
}

// CountSinkCall counts one attempt to send an event through a sink.
func (m *Metrics) CountSinkCall(sink string, outcome connectors.Outcome, repeated bool) {
	m.sinks.count(sink, outcome, repeated)
}

// Sources are the components that a scrape reads.
type Sources struct {
	*localnode.Node
	Version string
	Auditor *verify.Auditor
	Journal *crashloop.Journal
	Sinks   *sink.Set
	// Guarantee returns this node's view of whether the conditions of the cluster's guarantee hold.
	Guarantee func() *writv1.Guarantee
	// Survey returns what was last read from the stores of the shards that this node leads.
	Survey func() *background.Survey
}

// Collect registers the metrics that are read from s at each scrape. Call it once.
func (m *Metrics) Collect(s Sources) {
	m.sinks.node = s
	m.Registry.MustRegister(slownessMetrics(s)...)
	m.Registry.MustRegister(newDiskCollector(s.Dir))
	m.gauge("writ_scrub_period_seconds", "Time between two full verifications of a shard file, which grows with the node's data.", nil, func() float64 {
		return replica.ScrubPeriod(s.Replicas()).Seconds()
	})
	m.gauge("writ_disk_saturated", "1 while calls wait for a disk that is at its limit.", nil, func() float64 { return boolToFloat(s.DiskLoad.Saturation() != "") })
	m.Registry.MustRegister(shardCollector{s}, newTimerCollector(s, m.meter), newSplitCollector(s), guaranteeCollector{s}, m.sinks)
	m.gauge("writ_crashes_in_hand", "Commands, queries and events that handlers were running when this node crashed, in the 24 h before its last start, and that have not succeeded since.", nil,
		func() float64 { return float64(s.Journal.Known()) })
	m.gauge("writ_quarantined_folders", "Directories of damaged data that were moved to quarantine in this node's data directory.", nil, func() float64 {
		directories, _ := s.Identity.Quarantine() // report 0 if the directory cannot be read
		return float64(len(directories))
	})
	m.gauge("writ_backup_timestamp_seconds", "Point in time that the cluster's last backup captures, as Unix time; 0 if none is known.", nil,
		func() float64 { return time.Duration(s.CurrentMeta().GetBackups().GetBackup()).Seconds() })
	m.gauge("writ_backup_log_timestamp_seconds", "Unix time up to which the log is archived, updated once a minute; 0 if it is not archived.", nil,
		func() float64 { return time.Duration(s.CurrentMeta().GetBackups().GetLog()).Seconds() })
	m.gauge("writ_restore_timers_held", "1 while the timers of a restored cluster wait for writ cluster resume, or for lanes and sources to catch up.", nil,
		func() float64 { return boolToFloat(metastate.TimersHeld(metastate.LatestRestore(s.CurrentMeta()))) })
	m.gauge("writ_clock_offset_seconds", "How far this node's wall clock is ahead of the nearest majority of the nodes' clocks; negative if it is behind.", nil,
		func() float64 { return s.Clocks.Status().Offset.Seconds() })
	m.Registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "writ_clock_incidents_total", Help: "Times that this node has stopped trusting its wall clock, because it jumped or was far from the majority.",
	}, func() float64 { return float64(s.Clocks.Status().Incidents) }))
	for name, c := range map[string]*system.Cap{"memory": s.MemoryCap, "disk": s.DiskCap} {
		labels := prometheus.Labels{"cap": name}
		m.gauge("writ_cap_bytes", "Configured resource cap of this node; 0 if none is set.", labels, func() float64 { return float64(c.Max) })
		m.gauge("writ_cap_used_bytes", "Current usage of a resource that has a cap.", labels, func() float64 { return float64(c.Used()) })
		m.gauge("writ_cap_reached", "1 while commands are refused because of a cap.", labels, func() float64 { return boolToFloat(c.Reached()) })
	}
	m.gauge("writ_memory_pressure", "How far the node has shrunk its caches to stay within its memory budget: 0 not at all, 1 completely.", nil, s.Memory.Pressure)
	for part, bytes := range map[string]func() int64{"heap": s.Memory.Live, "stores": s.StoreBytes, "entities": s.EntityBytes, "work": s.WorkBytes} {
		m.gauge("writ_memory_bytes", "Size of the live heap, and estimates of the parts used by stores, active entities and work in progress.", prometheus.Labels{"part": part},
			func() float64 { return float64(bytes()) })
	}
}

func (m *Metrics) gauge(name, help string, labels prometheus.Labels, value func() float64) {
	m.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}, value))
}
