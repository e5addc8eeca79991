package telemetry

import (
	"cmp"
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"writ/internal/api/auth"
	"writ/internal/api/gate"
	"writ/internal/api/gateway"
)

// maxExportedTenants limits how many different values the tenant label can have, because callers can name any
// number of tenants.
const maxExportedTenants = 100

// Callers exports metrics about a node's callers: the open connections and the refused credentials.
type Callers struct {
	Service *gateway.EntityService
	// Connections holds the open connections by protocol.
	Connections map[string]*gate.Connections
}

// Describe implements prometheus.Collector. It sends no descriptors, which makes the collector unchecked.
func (Callers) Describe(chan<- *prometheus.Desc) {}

// constMetrics returns a function that declares a metric. That in turn returns a function that sends one of its series.
func constMetrics(ch chan<- prometheus.Metric) func(kind prometheus.ValueType, name, help string, labels ...string) func(float64, ...string) {
	return func(kind prometheus.ValueType, name, help string, labels ...string) func(float64, ...string) {
		desc := prometheus.NewDesc(name, help, labels, nil)
		return func(value float64, values ...string) {
			ch <- prometheus.MustNewConstMetric(desc, kind, value, values...)
		}
	}
}

// Collect implements prometheus.Collector.
func (c Callers) Collect(ch chan<- prometheus.Metric) {
	metric := constMetrics(ch)
	refusals := metric(prometheus.CounterValue, "writ_auth_refusals_total", "Calls refused for a missing, unknown or expired token, or for lack of a permission.", "reason")
	unauthenticated, denied := c.Service.Refusals()
	refusals(float64(unauthenticated), "UNAUTHENTICATED")
	refusals(float64(denied), "DENIED")

	open := metric(prometheus.GaugeValue, "writ_connections", "Open connections of clients, of nodes, and of callers that have not authenticated.", "protocol", "caller")
	dropped := metric(prometheus.CounterValue, "writ_connections_dropped_total",
		"Connections closed for not authenticating in time (timed_out) or to free a slot (displaced, reclaimed), and calls refused because no connection slot was free (refused).", "protocol", "reason")
	for protocol, set := range c.Connections {
		s := set.Stats()
		for caller, n := range map[string]int{"anonymous": s.Anonymous, "client": s.Clients, "node": s.Nodes} {
			open(float64(n), protocol, caller)
		}
		for reason, n := range map[string]uint64{"timed_out": s.TimedOut, "displaced": s.Displaced, "reclaimed": s.Reclaimed, "refused": s.Refused} {
			dropped(float64(n), protocol, reason)
		}
	}
}

// TenantLoad exports the load that the tenants put on a node.
type TenantLoad struct {
	Tenants *gateway.TenantService
	// Summed exports the sum of all tenants with an empty label, for callers who may not see the names.
	Summed bool
}

// Describe implements prometheus.Collector. It sends no descriptors, because the set of time series changes
// as tenants come and go.
func (TenantLoad) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c TenantLoad) Collect(ch chan<- prometheus.Metric) {
	metric := constMetrics(ch)
	calls := metric(prometheus.CounterValue, "writ_tenant_calls_total", "A tenant's calls that this node has admitted. Only the 100 busiest tenants are exported.", "tenant")
	refused := metric(prometheus.CounterValue, "writ_tenant_refused_total", "A tenant's calls that this node's gateway has refused as OVERLOADED.", "tenant")
	inFlight := metric(prometheus.GaugeValue, "writ_tenant_in_flight", "A tenant's calls in progress.", "tenant")
	streams := metric(prometheus.GaugeValue, "writ_tenant_streams", "A tenant's open change streams.", "tenant")
	connections := metric(prometheus.GaugeValue, "writ_tenant_connections", "A tenant's open connections.", "tenant")
	load := c.Tenants.Load()
	export := func(label string, tenants ...string) {
		var sum [5]float64
		for _, tenant := range tenants {
			l := load[tenant]
			for i, value := range [5]float64{float64(l.GetCalls()), float64(l.GetRefused()), float64(l.GetInFlight()), float64(l.GetStreams()), float64(l.GetConnections())} {
				sum[i] += value
			}
		}
		for i, send := range []func(float64, ...string){calls, refused, inFlight, streams, connections} {
			send(sum[i], label)
		}
	}
	if c.Summed {
		export("", slices.Collect(maps.Keys(load))...)
		return
	}
	busiest := slices.SortedFunc(maps.Keys(load), func(a, b string) int {
		return cmp.Or(cmp.Compare(load[b].GetCalls()+load[b].GetRefused(), load[a].GetCalls()+load[a].GetRefused()), cmp.Compare(a, b))
	})
	// Export the default tenant if there are no others, so that the metrics exist before the first call.
	if len(busiest) == 0 {
		busiest = []string{auth.DefaultTenant}
	}
	for _, tenant := range busiest[:min(len(busiest), maxExportedTenants)] {
		export(tenant, tenant)
	}
}
