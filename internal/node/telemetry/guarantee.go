package telemetry

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"writ/base/problem"
	"writ/base/system"
	"writ/internal/services/guarantee"
	"writ/internal/services/verify"
)

// guaranteeCollector exports this node's view of the guarantee, its disk space and its version at each
// scrape.
type guaranteeCollector struct {
	node Sources
}

// guaranteeDescs holds the descriptions of guaranteeCollector's metrics.
type guaranteeDescs struct {
	ttl, horizon, precondition, findings, zoneRisk, leaderless, metaLeads, diskFree, diskTotal, build, problem, problems *prometheus.Desc
}

func descsOfGuarantee() guaranteeDescs {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return guaranteeDescs{
		ttl:          desc("writ_idempotency_configured_ttl_seconds", "Minimum time for which a kind's idempotency keys are remembered, according to the contract.", "kind"),
		horizon:      desc("writ_idempotency_retry_horizon_seconds", "How long clients may retry with the same idempotency key, according to the contract."),
		precondition: desc("writ_guarantee_precondition_met", "1 if a precondition of the guarantee is met, as this node sees it; see writ contract show.", "precondition"),
		findings:     desc("writ_audit_findings", "Current inconsistencies that the background auditor has found in shards that this node leads, by finding.", "finding"),
		zoneRisk:     desc("writ_zones_at_risk", "1 if losing one zone would cost a shard its majority, or if a cluster of more than three nodes has nodes without a zone."),
		leaderless:   desc("writ_shards_without_leader", "Shards that have no leader, as this node sees it."),
		metaLeads:    desc("writ_meta_leads", "1 if this node leads the meta group."),
		diskFree:     desc("writ_disk_free_bytes", "Free space of the data disk."),
		diskTotal:    desc("writ_disk_total_bytes", "Size of the data disk."),
		build:        desc("writ_build_info", "Always 1; the labels hold the version of Writ and the id of the binary's build.", "version", "build"),
		problem:      desc("writ_problem", "1 for each problem that this node reports; see writ cluster status. Several nodes can report the same problem.", "code", "severity", "subject", "runbook"),
		problems:     desc("writ_problems", "Problems that this node reports, by severity: critical, warning or info.", "severity"),
	}
}

func (d guaranteeDescs) all() []*prometheus.Desc {
	return []*prometheus.Desc{d.ttl, d.horizon, d.precondition, d.findings, d.zoneRisk, d.leaderless, d.metaLeads, d.diskFree, d.diskTotal, d.build, d.problem, d.problems}
}

// Describe implements prometheus.Collector.
func (c guaranteeCollector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range descsOfGuarantee().all() {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c guaranteeCollector) Collect(out chan<- prometheus.Metric) {
	n, d := c.node, descsOfGuarantee()
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	gauge(d.build, 1, n.Version, system.Build())
	counts, exported := map[string]float64{"critical": 0, "warning": 0, "info": 0}, map[[2]string]bool{}
	for _, p := range n.Guarantee().GetProblems() {
		counts[problem.Severity(p)]++
		if series := [2]string{p.GetCode(), problem.Label(p)}; !exported[series] {
			exported[series] = true
			gauge(d.problem, 1, p.GetCode(), problem.Severity(p), problem.Label(p), p.GetRunbook())
		}
	}
	for severity, count := range counts {
		gauge(d.problems, count, severity)
	}
	if _, free, total, err := n.Disk.Fullest(); err == nil {
		gauge(d.diskFree, float64(free))
		gauge(d.diskTotal, float64(total))
	}
	for _, pre := range n.Guarantee().GetPreconditions() {
		// Export zone redundancy as a separate metric, because it is only advisory. The other preconditions
		// share one metric, whose alert pages an operator if any of them stays unmet.
		if pre.GetName() == guarantee.ZonesRedundant {
			gauge(d.zoneRisk, boolToFloat(!pre.GetMet()))
		} else {
			gauge(d.precondition, boolToFloat(pre.GetMet()), pre.GetName())
		}
	}
	found := map[verify.Class]int{}
	for _, v := range n.Auditor.Views() {
		for kind, texts := range v.Findings {
			found[kind] += len(texts)
		}
	}
	for _, kind := range verify.Classes() {
		gauge(d.findings, float64(found[kind]), string(kind))
	}
	p := n.Parts()
	if p == nil {
		return
	}
	gauge(d.metaLeads, boolToFloat(p.Meta.IsLeader()))
	leaderless := 0
	for _, shard := range n.Table.Map().Shards() {
		if leader, _ := n.Table.Leader(shard); leader == "" {
			leaderless++
		}
	}
	gauge(d.leaderless, float64(leaderless))
	if contract := p.Meta.State().GetContract(); contract != nil {
		gauge(d.horizon, time.Duration(contract.GetRetryHorizon()).Seconds())
		for kind, window := range guarantee.Windows(contract, n.Registry) {
			gauge(d.ttl, window.Seconds(), kind)
		}
	}
}
