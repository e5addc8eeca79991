package keys

import (
	"fmt"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"writ/base/problem"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// describeIssuers adds the issuers to a node's description. A failing refresh is only a warning there, so that an
// issuer's outage does not hold up the rotation of a certificate or a token.
func (s *Set) describeIssuers(own *nodev1.NodeKeys) {
	issuers, hash := s.Credentials.Issuers()
	own.IssuersHash = hash
	for _, issuer := range issuers {
		described := &nodev1.IssuerKeys{
			Name: issuer.Name, Url: issuer.URL, Audience: issuer.Audience, Rules: uint32(issuer.Rules),
			KeyIds: issuer.KeyIDs, Fetched: max(0, issuer.Fetched.Unix()),
		}
		for _, key := range issuer.Skipped {
			described.SkippedKeys = append(described.SkippedKeys, key.String())
		}
		if issuer.Problem != nil {
			described.Error = strings.ToValidUTF8(issuer.Problem.Error(), "?")
			own.Warnings = append(own.Warnings, refreshFailure(issuer))
		}
		own.Issuers = append(own.Issuers, described)
	}
}

// Problems reports the issuers whose keys this node cannot refresh, and the certificates that expire soon.
func (s *Set) Problems(node string) (list []*writv1.Problem) {
	report := func(code string, texts []string) {
		if len(texts) > 0 {
			list = append(list, problem.New(code, &writv1.Subject{Node: node}, "%s", strings.Join(texts, "; ")))
		}
	}
	var failures []string
	issuers, _ := s.Credentials.Issuers()
	for _, issuer := range issuers {
		if issuer.Problem != nil {
			failures = append(failures, refreshFailure(issuer))
		}
	}
	report(problem.IssuerKeysStale, failures)
	report(problem.CertificateExpiry, s.expiring())
	return list
}

// unusableKeys describes the skipped keys with which an issuer may sign.
func unusableKeys(issuers []auth.IssuerStatus) (warnings []string) {
	for _, issuer := range issuers {
		for _, key := range issuer.Skipped {
			if !key.Expected() {
				warnings = append(warnings, fmt.Sprintf("the node skips a key of the issuer %q, and refuses its tokens: %v", issuer.Name, key))
			}
		}
	}
	return warnings
}

func refreshFailure(issuer auth.IssuerStatus) string {
	effect := "so the last good ones stay in use"
	if len(issuer.KeyIDs) == 0 {
		effect = "so none of its tokens works"
	}
	return strings.ToValidUTF8(fmt.Sprintf("cannot refresh the keys of the issuer %q, %s: %v", issuer.Name, effect, issuer.Problem), "?")
}

// issuerMetrics is a prometheus.Collector for the current issuers.
type issuerMetrics struct {
	credentials                     *auth.Credentials
	keys, fetched, failing, pending *prometheus.Desc
}

func newIssuerMetrics(credentials *auth.Credentials) issuerMetrics {
	describe := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"issuer"}, nil)
	}
	return issuerMetrics{
		credentials: credentials,
		keys:        describe("writ_issuer_keys", "Keys with which this node checks the issuer's tokens."),
		fetched:     describe("writ_issuer_fetch_timestamp_seconds", "When this node last fetched the issuer's keys; 0 if it never has."),
		failing:     describe("writ_issuer_refresh_failing", "1 if the last refresh of the issuer's keys has failed."),
		pending:     describe("writ_issuer_unknown_keys_total", "Checks of tokens that ended with a retryable error, because their key had not been fetched yet."),
	}
}

// Describe implements prometheus.Collector.
func (m issuerMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{m.keys, m.fetched, m.failing, m.pending} {
		out <- desc
	}
}

// Collect implements prometheus.Collector.
func (m issuerMetrics) Collect(out chan<- prometheus.Metric) {
	issuers, _ := m.credentials.Issuers()
	for _, issuer := range issuers {
		var failing float64
		if issuer.Problem != nil {
			failing = 1
		}
		out <- prometheus.MustNewConstMetric(m.keys, prometheus.GaugeValue, float64(len(issuer.KeyIDs)), issuer.Name)
		out <- prometheus.MustNewConstMetric(m.fetched, prometheus.GaugeValue, float64(max(0, issuer.Fetched.Unix())), issuer.Name)
		out <- prometheus.MustNewConstMetric(m.failing, prometheus.GaugeValue, failing, issuer.Name)
		out <- prometheus.MustNewConstMetric(m.pending, prometheus.CounterValue, float64(issuer.Pending), issuer.Name)
	}
}
