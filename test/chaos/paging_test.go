package chaos

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// A real Prometheus with the shipped rules pages for a wrong clock, a stalled backup and a total
// outage. The test mostly waits, for about six minutes.
func TestProcessPrometheusPages(t *testing.T) {
	onlyLong(t)
	beside(t)
	if _, err := exec.LookPath("prometheus"); err != nil {
		t.Skip("SKIP prometheus: it is not installed (Debian: prometheus)")
	}
	binary, err := buildFaults()
	must(t, err)
	r := start(t, ProcessConfig{Binary: binary})
	ctx := within(t, 20*time.Minute)
	p := startPrometheus(t, r)

	archiving, stopArchiving := context.WithCancel(ctx)
	stopped, archive := make(chan struct{}), t.TempDir()
	go func() {
		defer close(stopped)
		_, _ = r.cli.Run(archiving, "backup", "run", "--to", archive, "--log-every", "1s", "--addr", r.addr()) // it is killed
	}()
	defer func() { stopArchiving(); <-stopped }()
	p.await(ctx, `count(writ_backup_log_timestamp_seconds > 0) == 3`, "")
	p.await(ctx, firingPages)

	stopArchiving()
	must(t, SetClock(r.cluster, "n2", time.Hour))
	p.await(ctx, firingPages, "WritClockWrong")
	must(t, SetClock(r.cluster, "n2", 0))
	p.await(ctx, firingPages, "WritBackupLogBehind")

	r.kill(r.cluster.Nodes()...)
	p.await(ctx, firingPages, "WritMajorityDown")
}

// firingPages leaves out the one alert that depends on the machine that runs the test.
const firingPages = `ALERTS{severity="page",alertstate="firing",alertname!="WritDiskNearlyFull"}`

// prometheus is a Prometheus process that scrapes a cluster.
type prometheus struct {
	t    *testing.T
	addr string
}

func startPrometheus(t *testing.T, r *rig) prometheus {
	t.Helper()
	rules, err := filepath.Abs("../../deploy/prometheus/rules.yml")
	must(t, err)
	var targets []string
	for _, node := range r.cluster.Nodes() {
		targets = append(targets, r.cluster.Addrs(node).HTTP)
	}
	// The job is not called "writ", so the rules must recognize the nodes by their metrics.
	config := filepath.Join(t.TempDir(), "prometheus.yml")
	must(t, os.WriteFile(config, fmt.Appendf(nil, `
global: {scrape_interval: 5s, evaluation_interval: 5s}
rule_files: [%q]
scrape_configs: [{job_name: pods, static_configs: [{targets: [%s]}]}]
`, rules, strings.Join(targets, ", ")), 0o600))
	var ports Ports
	t.Cleanup(func() { must(t, ports.Release()) })
	port, err := ports.Take(1)
	must(t, err)
	p := prometheus{t, fmt.Sprintf("127.0.0.1:%d", port[0])}
	cmd := exec.CommandContext(t.Context(), "prometheus",
		"--config.file="+config, "--storage.tsdb.path="+t.TempDir(), "--web.listen-address="+p.addr)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test kills it
	return p
}

// await waits until the label alertname of a query's results has exactly the wanted values, in sorted order.
func (p prometheus) await(ctx context.Context, query string, want ...string) {
	p.t.Helper()
	began := time.Now()
	for {
		got, err := p.alertNames(ctx, query)
		if err == nil && slices.Equal(got, want) {
			p.t.Logf("%s gives %q after %v", query, got, time.Since(began).Round(time.Second))
			return
		}
		pause(ctx, time.Second)
		if ctx.Err() != nil {
			p.t.Fatalf("%s does not give %q; it last gave %q, %v", query, want, got, err)
		}
	}
}

func (p prometheus) alertNames(ctx context.Context, query string) ([]string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.addr+"/api/v1/query?query="+url.QueryEscape(query), nil)
	if err != nil {
		return nil, err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the query gets %s", res.Status)
	}
	var answer struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
	}
	err = json.NewDecoder(res.Body).Decode(&answer)
	var names []string
	for _, series := range answer.Data.Result {
		names = append(names, series.Metric["alertname"])
	}
	slices.Sort(names)
	return slices.Compact(names), err
}
