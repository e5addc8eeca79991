package node_test

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"writ/base/observe"
	"writ/internal/node/telemetry"
	"writ/internal/tools/mirror"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/pages"
)

const treeRoot = "../../.."

// metric is one row of the manual's reference of metrics.
type metric struct {
	kind, help string
	labels     []string
}

var (
	descFields = regexp.MustCompile(`^Desc\{fqName: "(\w+)", help: ("(?:[^"\\]|\\.)*"),.* constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}$`)
	labelName  = regexp.MustCompile(`(?:^|,)(\w+)`)
	metricName = regexp.MustCompile(`\bwrit_[a-z0-9_]*[a-z0-9](?:_?\*)?`)
)

// allMetrics starts a node and returns Writ's metrics by name, including those that have no series yet.
func allMetrics(t *testing.T) map[string]metric {
	t.Helper()
	n := newCluster(t, 1, nil).nodes["n1"]
	registry := n.Registry()
	described := make(chan *prometheus.Desc)
	go func() {
		registry.Describe(described)
		mirror.NewStatus(0).Describe(described)
		close(described)
	}()
	metrics := map[string]metric{}
	for desc := range described {
		fields := descFields.FindStringSubmatch(desc.String())
		if fields == nil {
			t.Errorf("cannot parse %s", desc)
			continue
		}
		m := metric{kind: kindByName(fields[1])}
		m.help, _ = strconv.Unquote(fields[2]) // the pattern matches only a quoted string
		for _, label := range labelName.FindAllStringSubmatch(fields[3]+","+fields[4], -1) {
			m.labels = append(m.labels, label[1])
		}
		metrics[fields[1]] = m
	}
	maps.DeleteFunc(metrics, func(name string, _ metric) bool { return !strings.HasPrefix(name, "writ_") })
	addGathered(t, registry, metrics)
	used := telemetry.NewMetrics() // the application's histograms have no series until they are used
	for metric := range nodev1.Series_Metric_name {
		used.Application.Series(observe.Key{Metric: nodev1.Series_Metric(metric)})
	}
	used.Registry.MustRegister(n.TenantLoad())
	addGathered(t, used.Registry, metrics)
	return metrics
}

// kindByName returns the type that a metric's name implies. A description does not include the type.
func kindByName(name string) string {
	if strings.HasSuffix(name, "_total") {
		return "counter"
	}
	return "gauge"
}

// addGathered marks the histograms, and adds the metrics of collectors that do not describe themselves.
func addGathered(t *testing.T, registry *prometheus.Registry, metrics map[string]metric) {
	t.Helper()
	families, err := registry.Gather()
	noError(t, err)
	for _, family := range families {
		name, kind := family.GetName(), strings.ToLower(family.GetType().String())
		if !strings.HasPrefix(name, "writ_") {
			continue
		}
		if kind != "histogram" && kind != kindByName(name) {
			t.Errorf("%s is a %s: the names of counters, and only those, end in _total", name, kind)
		}
		m, described := metrics[name]
		if !described {
			for _, label := range family.GetMetric()[0].GetLabel() {
				m.labels = append(m.labels, label.GetName())
			}
		}
		metrics[name] = metric{kind: kind, help: family.GetHelp(), labels: m.labels}
	}
}

// seriesNames returns the names that a query can use.
func seriesNames(metrics map[string]metric) map[string]bool {
	names := map[string]bool{}
	for name, m := range metrics {
		names[name] = true
		if m.kind == "histogram" {
			names[name+"_bucket"], names[name+"_sum"], names[name+"_count"] = true, true, true
		}
	}
	return names
}

// TestReference generates the manual's page of metrics, and checks that no other page names an unknown one.
func TestReference(t *testing.T) {
	t.Parallel()
	metrics := allMetrics(t)
	var table strings.Builder
	table.WriteString("| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n")
	for _, name := range slices.Sorted(maps.Keys(metrics)) {
		m := metrics[name]
		table.WriteString(pages.Row(pages.Code(name), m.kind, pages.Code(m.labels...), pages.Prose(m.help)))
	}
	pages.Generated(t, filepath.Join(treeRoot, "docs/reference/metrics.md"), table.String())

	names := slices.Collect(maps.Keys(seriesNames(metrics)))
	err := filepath.WalkDir(filepath.Join(treeRoot, "docs"), func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".md") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, name := range metricName.FindAllString(string(text), -1) {
			prefix, wildcard := strings.CutSuffix(name, "*")
			matches := func(known string) bool { return known == name || wildcard && strings.HasPrefix(known, prefix) }
			// These are a volume of Compose, the Python wheel, and a metric of the version that an upgrade starts from.
			other := len(name) == len("writ_n1") || name == "writ_runtime" || name == "writ_store_outdated" && strings.HasSuffix(path, "upgrade.md")
			if !other && !slices.ContainsFunc(names, matches) {
				t.Errorf("%s names %s, which is no metric", path, name)
			}
		}
		return err
	})
	noError(t, err)
}
