package source

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"writ/actors/entity"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

func newWebhookCounter() *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "writ_source_webhooks_total", Help: "Webhooks that this node answered: executed, replayed, rejected, ignored, unreadable, unsigned or failed.",
	}, []string{"source", "outcome"})
}

func webhookOutcome(res *writv1.SubmitResponse, err error) string {
	switch {
	case entity.ReasonOf(err) == entity.Unauthenticated:
		return "unsigned"
	case unreadable(err):
		return "unreadable"
	case err != nil:
		return "failed"
	case res == nil:
		return "ignored"
	case res.GetReplayed():
		return "replayed"
	case res.GetRejection() != nil:
		return "rejected"
	}
	return "executed"
}

// collector shows the intakes that this node leads. Their counts are stored, so that they go
// on at the next leader.
type collector struct {
	sources                       *Sources
	records, failing, lastProblem *prometheus.Desc
}

// Collector gives the metrics of all sources.
func (s *Sources) Collector() prometheus.Collector {
	return collector{
		s,
		prometheus.NewDesc("writ_source_records_total", "Records of a source that became a command, or were ignored or unreadable; and commands that were rejected.", []string{"source", "outcome"}, nil),
		prometheus.NewDesc("writ_source_failing", "1 while a topic or table cannot be read.", []string{"source"}, nil),
		prometheus.NewDesc("writ_source_last_problem_timestamp_seconds", "When a record of a source was last unreadable or rejected; 0 if never.", []string{"source"}, nil),
	}
}

func (c collector) Describe(out chan<- *prometheus.Desc) {
	c.sources.webhooks.Describe(out)
	out <- c.records
	out <- c.failing
	out <- c.lastProblem
}

func (c collector) Collect(out chan<- prometheus.Metric) {
	s := c.sources
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	for name, stored := range s.cfg.Meta().GetSources() {
		d, _ := s.definition(name, stored)
		if d.verifier != nil { // shown as 0, or the first one would be no increase
			s.webhooks.WithLabelValues(name, "unsigned")
			s.webhooks.WithLabelValues(name, "failed")
		}
		in := &sourcev1.Intake{}
		if !s.cfg.Leads(d.intake) || s.read(ctx, d.intake, writv1.Consistency_STALE, in) != nil {
			continue
		}
		for outcome, n := range map[string]uint64{"command": in.GetCommands(), "ignored": in.GetIgnored(), "unreadable": in.GetUnreadable(), "rejected": in.GetRejected()} {
			out <- prometheus.MustNewConstMetric(c.records, prometheus.CounterValue, float64(n), name, outcome)
		}
		failing := 0.0
		if in.GetFailure() != "" && d.verifier == nil && !stored.GetPaused() {
			failing = 1
		}
		out <- prometheus.MustNewConstMetric(c.failing, prometheus.GaugeValue, failing, name)
		out <- prometheus.MustNewConstMetric(c.lastProblem, prometheus.GaugeValue, float64(in.GetLastProblemAt().GetSeconds()), name)
	}
	s.webhooks.Collect(out)
}
