package node_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/helpers/virtual"
)

const deployDir = "../../../deploy"

// TestRulesAndDashboardNameRealMetrics covers that no alert waits for a metric that
// does not exist, and that all names promised are there.
func TestRulesAndDashboardNameRealMetrics(t *testing.T) {
	virtual.Test(t, testRulesAndDashboardNameRealMetrics)
}

func testRulesAndDashboardNameRealMetrics(t *testing.T) {
	names := seriesNames(allMetrics(t))
	for _, promised := range []string{
		"writ_effects_total", "writ_idempotency_keys_registered_total", "writ_effect_per_key_ratio", "writ_idempotency_pending_age_seconds_bucket",
		"writ_idempotency_oldest_pending_age_seconds", "writ_idempotency_configured_ttl_seconds", "writ_guarantee_precondition_met",
		"writ_idempotency_phantom_effect_total", "writ_external_call_idempotent_replay_total", "writ_external_call_duplicate_total",
		"writ_outbox_rows", "writ_outbox_oldest_age_seconds", "writ_outbox_rows_numbered_total", "writ_rows_sent_total", "writ_lanes_parked",
		"writ_marks_refused_total", "writ_commit_seconds_bucket", "writ_flush_seconds_bucket", "writ_shard_leads", "writ_shard_term",
		"writ_shard_file_bytes", "writ_shard_file_live_bytes",
	} {
		if !names[promised] {
			t.Errorf("there is no metric %s", promised)
		}
	}
	for _, standard := range []string{"process_cpu_seconds_total", "process_resident_memory_bytes", "process_start_time_seconds"} {
		names[standard] = true // TestPrometheusFiresAnAlert finds values for the dashboard's
	}
	word := regexp.MustCompile(`\b(writ|process)_[a-z0-9_]+`)
	for _, file := range []string{"prometheus/rules.yml", "prometheus/rules_test.yml", "prometheus/clusters_test.yml", "grafana/writ.json"} {
		content, err := os.ReadFile(filepath.Join(deployDir, file))
		noError(t, err)
		found := word.FindAllString(string(content), -1)
		if len(found) == 0 {
			t.Errorf("%s names no metric", file)
		}
		for _, name := range found {
			if !names[name] {
				t.Errorf("%s names %s, which is no metric", file, name)
			}
		}
	}
	dashboard, err := os.ReadFile(filepath.Join(deployDir, "grafana/writ.json"))
	noError(t, err)
	if !json.Valid(dashboard) {
		t.Error("the dashboard is no JSON")
	}
	// A query without the selector would mix the clusters of one Prometheus.
	const selector = `{job=\"$job\",namespace=\"$namespace\",cluster=\"$cluster\"`
	for line := range strings.Lines(string(dashboard)) {
		if strings.Contains(line, `"expr"`) && strings.Count(line, selector) != len(word.FindAllString(line, -1)) {
			t.Errorf("every metric of this query needs the selector %s}: %s", selector, line)
		}
	}
	// A fixed range holds too few samples where Prometheus scrapes seldom.
	if fixed := regexp.MustCompile(`\[\d+[smh]\]`).FindString(string(dashboard)); fixed != "" {
		t.Errorf("the dashboard has the range %s: use $__rate_interval", fixed)
	}
}

// TestRules runs promtool's unit tests.
func TestRules(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow")
	}
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("SKIP promtool: it is not installed (Debian: prometheus)")
	}
	for _, args := range [][]string{{"check", "rules", "rules.yml"}, {"test", "rules", "rules_test.yml", "clusters_test.yml"}, {"check", "config", "prometheus.yml"}} {
		cmd := exec.CommandContext(t.Context(), promtool, args...)
		cmd.Dir = filepath.Join(deployDir, "prometheus")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %v: %v\n%s", args, err, out)
		}
	}
}

// TestPrometheusFiresAnAlert covers the whole way: a real Prometheus scrapes nodes,
// a quorum is lost, and the alerts fire. The dashboard shows each state.
func TestPrometheusFiresAnAlert(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	prometheus, err := exec.LookPath("prometheus")
	if err != nil {
		t.Skip("SKIP prometheus: it is not installed (Debian: prometheus)")
	}
	c := newSecuredCluster(t, 3, nil)
	watched := c.watchAlerts(prometheus)
	eventually(t, func(ctx context.Context) (string, error) {
		text, err := get(ctx, watched.url+"/api/v1/query?query=sum(writ_shard_leads)")
		if err == nil && !strings.Contains(text, `"4"]`) {
			err = fmt.Errorf("the four shards are not seen yet: %s", text)
		}
		return text, err
	})
	watched.awaitPanels(map[string]string{
		"Health": `"0"]`, "Nodes down": `"0"]`, "CPU cores in use": `"value"`, "Resident memory": `"value"`,
		"Nodes up": `"3"]`, "Critical problems": `"0"]`, "Warnings": `"0"]`, "Builds": `"1"]`, "Problems": noData,
		"Preconditions not met": `"0"]`, "Inconsistencies found": `"0"]`, "Effects per key, worst shard": `"value"`, "Batch jobs": `"running"`,
	})
	showsPausedSink(t, c, watched)
	c.stopNodes("n2")
	c.stopNodes("n3")
	broken := time.Now()
	for _, alert := range []string{"WritPreconditionUnmet", "WritShardWithoutLeader", "WritNodeDown"} {
		eventually(t, func(ctx context.Context) (string, error) {
			text, err := get(ctx, watched.url+"/api/v1/query?query=ALERTS{alertname=%22"+alert+"%22,alertstate=%22firing%22}")
			if err == nil && !strings.Contains(text, alert) {
				err = fmt.Errorf("%s does not fire: %s", alert, text)
			}
			return text, err
		})
		t.Logf("%s fires after %v", alert, time.Since(broken))
		if alert == "WritPreconditionUnmet" {
			soon(t, alert, time.Since(broken))
		}
	}
	watched.awaitPanels(map[string]string{"Health": `"2"]`, "Nodes down": `"2"]`, "Nodes up": `"1"]`, "Problems": `"code":"shard_no_leader"`})
	problems := watched.awaitQuery("Problems", watched.firstQuery("Problems"), "")
	if first, _, _ := strings.Cut(problems, `"value"`); !strings.Contains(first, `"severity":"critical"`) {
		t.Errorf("the first problem is not critical: %s", first)
	}
	c.stopNodes("n1")
	watched.awaitPanels(map[string]string{
		"Health": noData, "Nodes down": noData, "Nodes up": `"0"]`, "Critical problems": noData, "Warnings": noData, "Builds": noData, "Problems": "no node delivers data",
		"Preconditions not met": noData, "Inconsistencies found": noData, "Effects per key, worst shard": noData,
	})
}

// alerts are a Prometheus that scrapes a cluster; nil if there is none.
type alerts struct {
	t   *testing.T
	url string
}

// await waits until the alert of a precondition fires, or does not.
func (a *alerts) await(precondition string, fires bool) {
	if a == nil {
		return
	}
	a.t.Helper()
	query := "/api/v1/query?query=" + url.QueryEscape(fmt.Sprintf(`ALERTS{alertname="WritPreconditionUnmet",alertstate="firing",precondition=%q}`, precondition))
	eventually(a.t, func(ctx context.Context) (string, error) {
		text, err := get(ctx, a.url+query)
		if err == nil && strings.Contains(text, `"WritPreconditionUnmet"`) != fires {
			err = fmt.Errorf("the alert of %s firing is not %v: %s", precondition, fires, text)
		}
		return text, err
	})
}

// watchAlerts starts a Prometheus that scrapes the cluster once a second; nil if
// there is no program.
func (c *testCluster) watchAlerts(program string) *alerts {
	t := c.t
	t.Helper()
	if program == "" {
		return nil
	}
	rules, err := filepath.Abs(filepath.Join(deployDir, "prometheus/rules.yml"))
	noError(t, err)
	var targets []string
	for _, name := range c.names {
		targets = append(targets, c.nodes[name].Addresses().HTTP)
	}
	config := filepath.Join(t.TempDir(), "prometheus.yml")
	text := fmt.Sprintf("global: {scrape_interval: 1s, evaluation_interval: 1s}\nrule_files: [%q]\nscrape_configs:\n  - job_name: writ\n    static_configs: [{targets: [%s]}]\n",
		rules, strings.Join(targets, ", "))
	if c.credentials != nil {
		text += fmt.Sprintf("    scheme: https\n    tls_config: {ca_file: %q}\n", c.credentials.CA())
	}
	noError(t, os.WriteFile(config, []byte(text), 0o600))
	addr := ports(t, 1)[0]
	processtest.Start(t, process.Command{Args: []string{program, "--config.file=" + config, "--storage.tsdb.path=" + t.TempDir(), "--web.listen-address=" + addr, "--log.level=warn"}})
	a := &alerts{t: t, url: "http://" + addr}
	eventually(t, func(ctx context.Context) (string, error) { // it begins some seconds after its start
		text, err := get(ctx, a.url+"/api/v1/query?query="+url.QueryEscape("count(up == 1)"))
		if err == nil && !strings.Contains(text, fmt.Sprintf(`"%d"]`, len(c.names))) {
			err = fmt.Errorf("not all nodes are scraped yet: %s", text)
		}
		return text, err
	})
	return a
}

func get(ctx context.Context, url string) (string, error) {
	return process.Get(ctx, http.DefaultClient, url)
}
