package pages_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"writ/base/problem"
)

const (
	rulesFile   = "deploy/prometheus/rules.yml"
	runbookPage = "docs/operate/alerts.md"
	// clusterLabels are the target labels that identify a cluster.
	clusterLabels = "job, namespace, cluster"
)

var (
	alertName = regexp.MustCompile(`\bWrit[A-Z]\w+`)
	severity  = regexp.MustCompile(`labels: \{severity: (.*)\}`)
	comment   = regexp.MustCompile(`(?m)^ *#.*$`)
	matching  = regexp.MustCompile(`\b(?:by|on) \([^)]*\)`)
	// ungrouped finds an aggregation or a match that could combine the series of two clusters.
	ungrouped = regexp.MustCompile(`\b(?:sum|min|max|avg|count|group|topk|bottomk|quantile|without|scalar) ?\(`)
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// sections splits text at each line that begins with prefix. The rest of that line is the section's name.
func sections(t *testing.T, text, prefix string) map[string]string {
	t.Helper()
	found := map[string]string{}
	for _, section := range strings.Split(text, "\n"+prefix)[1:] {
		name, body, _ := strings.Cut(section, "\n")
		found[name] += body + "\n"
	}
	if len(found) < 10 {
		t.Fatalf("only %d lines begin with %q", len(found), prefix)
	}
	return found
}

// alerts returns the text of each alert rule by its name.
func alerts(t *testing.T) map[string]string {
	t.Helper()
	// The chart has one rule of its own, which is indented by one more level.
	chart := strings.ReplaceAll(read(t, "deploy/helm/writ/templates/verify-alert.yaml"), "\n  ", "\n")
	return sections(t, read(t, rulesFile)+chart, "      - alert: ")
}

func TestEveryAlertHasARunbookEntry(t *testing.T) {
	entries := sections(t, read(t, runbookPage), "### ")
	for name, rule := range alerts(t) {
		if link := "runbook: " + runbookPage + "#" + strings.ToLower(name) + "\n"; !strings.Contains(rule, link) {
			t.Errorf("the rule %s lacks the annotation %q", name, link)
		}
		for _, part := range []string{"**Meaning (", "**Find the cause.** ", "**Fix.** "} {
			if !strings.Contains(entries[name], part) {
				t.Errorf("%s needs an entry \"### %s\" with the part %q", runbookPage, name, part)
			}
		}
		meaning, _, _ := strings.Cut(entries[name], ")")
		if pages := canPage(rule); pages != strings.Contains(meaning, "page") {
			t.Errorf("%s: whether %s pages is %v, but its entry says %q", runbookPage, name, pages, meaning)
		}
	}
}

func TestEveryProblemHasARunbookEntry(t *testing.T) {
	entries := sections(t, strings.ToLower(read(t, runbookPage)), "### ")
	for _, code := range problem.Codes() {
		if link := problem.New(code, nil, "").GetRunbook(); entries[strings.TrimPrefix(link, runbookPage+"#")] == "" {
			t.Errorf("the problem %s links to %s, which does not exist", code, link)
		}
	}
}

func canPage(rule string) bool { return strings.Contains(severity.FindString(rule), "page") }

func TestPagesNameAlertsThatExist(t *testing.T) {
	rules := alerts(t)
	walkPages(t, func(page, text string) {
		for _, name := range alertName.FindAllString(text, -1) {
			if rules[name] == "" && name != "WritError" { // a class of the client libraries
				t.Errorf("%s names %s, which is no alert", page, name)
			}
		}
	})
}

// One Prometheus may watch several clusters. A healthy one must not hide the fault of another.
func TestEveryAlertIsPerCluster(t *testing.T) {
	rules := comment.ReplaceAllString(read(t, rulesFile), "")
	for _, clause := range matching.FindAllString(rules, -1) {
		if !strings.Contains(clause, "("+clusterLabels) {
			t.Errorf("%s: %q must begin with %s", rulesFile, clause, clusterLabels)
		}
	}
	for _, call := range ungrouped.FindAllString(rules, -1) {
		t.Errorf("%s: %q needs \"by (%s)\"", rulesFile, call, clusterLabels)
	}
	tests := read(t, "deploy/prometheus/clusters_test.yml")
	for name, rule := range alerts(t) {
		if canPage(rule) && !strings.Contains(tests, `labels: '{alertname="`+name+`",`) {
			t.Errorf("%s pages, but clusters_test.yml does not test it with two clusters", name)
		}
	}
}
