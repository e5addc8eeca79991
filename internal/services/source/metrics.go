package source

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"writ/base/model"
	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// These are outcomes of a webhook's request.
const (
	ignored = "ignored"
	// unfinished means that the intake has the webhook, and unrecorded that it should have, but may not.
	unfinished = "unfinished"
	unrecorded = "unrecorded"
	unsigned   = "unsigned"
	failed     = "failed"
	// These come before the verification. Package httpapi has further ones.
	tooLarge   = "too_large"
	notServing = "not_serving"
	undefined  = "undefined"
)

func newWebhookCounter() *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "writ_source_webhooks_total",
		Help: "Webhooks that this node answered: executed, replayed, rejected, ignored, unreadable, unsigned or failed. Those of GitHub can be unfinished or unrecorded instead of failed. " +
			"Refusals before the verification are too_large, incomplete, compressed, wrong_method, not_serving or undefined.",
	}, []string{"source", "outcome"})
}

// CountRefusal counts a webhook that is refused before its verification. Anybody can send one with any name, so a name
// that is neither defined nor declared counts as "".
func (s *Sources) CountRefusal(name, reason string) {
	if s.cfg.Meta().GetSources()[name] == nil && s.Declarations()[name] == "" {
		name = ""
	}
	s.count(name, reason)
}

func (s *Sources) count(name, outcome string) {
	s.webhooks.WithLabelValues(name, outcome).Inc()
	s.refusals.record(name, outcome)
}

func webhookOutcome(res *writv1.SubmitResponse, err error) string {
	switch {
	case model.ReasonOf(err) == model.Unauthenticated:
		return unsigned
	case unreadable(err):
		return "unreadable"
	case err != nil:
		return failed
	case res == nil:
		return ignored
	case res.GetReplayed():
		return "replayed"
	case res.GetRejection() != nil:
		return "rejected"
	}
	return "executed"
}

// collector exports the metrics of the intakes that this node leads. The counts come from the intakes' state,
// so they continue after a change of leader.
type collector struct {
	sources                                                               *Sources
	records, failing, stopped, lastProblem, open, expired, lag, remaining *prometheus.Desc
}

// Collector returns the Prometheus collector for all sources.
func (s *Sources) Collector() prometheus.Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, append([]string{"source"}, labels...), nil)
	}
	return collector{
		s,
		desc("writ_source_records_total", "Records of a source that became a command, or were ignored, duplicates or unreadable; and commands that were rejected.", "outcome"),
		desc("writ_source_failing", "1 while a topic or table cannot be read, or this node lacks what a source needs."),
		desc("writ_source_stopped", "1 while a source reads nothing until an operator chooses its position."),
		desc("writ_source_last_problem_timestamp_seconds", "When a record of a source was last unreadable or rejected; 0 if never."),
		desc("writ_source_open_problems", "Listed records of a source that have had no effect, or whose outcome is unknown."),
		desc("writ_source_expired_problems_total", "Open problems that were removed by age, or because the list was full."),
		desc("writ_source_lag_seconds", "Time since the reader of a topic or table last had read everything, or since it started on this node."),
		desc("writ_source_remaining_records", "Records of a topic or table that the source has yet to read. It is absent while the source does not read."),
	}
}

func (c collector) Describe(out chan<- *prometheus.Desc) {
	c.sources.webhooks.Describe(out)
	for _, desc := range []*prometheus.Desc{c.records, c.failing, c.stopped, c.lastProblem, c.open, c.expired, c.lag, c.remaining} {
		out <- desc
	}
}

func (c collector) Collect(out chan<- prometheus.Metric) {
	s, state := c.sources, c.sources.cfg.Meta()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	for _, name := range s.Declarations().Missing(state, nodev1.Definition_SOURCE) {
		out <- prometheus.MustNewConstMetric(c.failing, prometheus.GaugeValue, 1, name)
	}
	for name, stored := range state.GetSources() {
		gauge := func(desc *prometheus.Desc, value float64) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, name)
		}
		d, _ := s.definition(state, name)
		if d.verifier != nil { // a webhook source: export 0, so that its first refused webhook shows as an increase
			for _, alert := range refusalAlerts() {
				s.webhooks.WithLabelValues(name, alert.outcome)
			}
		}
		in := &sourcev1.Intake{}
		leads := s.cfg.Leads(d.intake) && s.read(ctx, d.intake, writv1.Consistency_STALE, nil, in) == nil
		failure := currentFailure(d, stored, in)
		if failing := !stored.GetPaused() && (failure != "" || s.localFault(state, name) != nil); failing || leads {
			gauge(c.failing, boolToFloat(failing))
		}
		if !leads {
			continue
		}
		for outcome, n := range map[string]uint64{
			"command": in.GetCommands(), "ignored": in.GetIgnored(), "duplicate": in.GetDuplicates(), "unreadable": in.GetUnreadable(), "rejected": in.GetRejected(),
		} {
			out <- prometheus.MustNewConstMetric(c.records, prometheus.CounterValue, float64(n), name, outcome)
		}
		gauge(c.stopped, boolToFloat(failure != "" && record.SourceStopped(in)))
		if behind := s.backlogOf(name); behind != nil && !stored.GetPaused() {
			gauge(c.lag, behind.lag().Seconds())
			if records := behind.remaining.Load(); records != nil {
				gauge(c.remaining, float64(*records))
			}
		}
		gauge(c.lastProblem, float64(in.GetLastProblemAt().GetSeconds()))
		if list := in.GetList(); list != nil || problemCount(in) == 0 {
			gauge(c.open, float64(list.GetOpen()))
			out <- prometheus.MustNewConstMetric(c.expired, prometheus.CounterValue, float64(list.GetExpired()), name)
		}
	}
	s.webhooks.Collect(out)
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
