package node_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	nodev1 "writ/proto/writ/node/v1"
)

const noData = `"result":[]`

// panel is a panel of the dashboard.
type panel struct {
	Title   string
	Targets []struct{ Expr string }
}

func (a *alerts) panels() []panel {
	a.t.Helper()
	var dashboard struct{ Panels []panel }
	file, err := os.ReadFile(filepath.Join(deployDir, "grafana/writ.json"))
	noError(a.t, cmp.Or(err, json.Unmarshal(file, &dashboard)))
	return dashboard.Panels
}

// firstQuery returns the first query of a panel.
func (a *alerts) firstQuery(title string) string {
	a.t.Helper()
	for _, p := range a.panels() {
		if p.Title == title {
			return p.Targets[0].Expr
		}
	}
	a.t.Fatalf("the panel %q is missing", title)
	return ""
}

// awaitQuery runs a query of the dashboard until its result contains want, and returns the result.
func (a *alerts) awaitQuery(title, query, want string) string {
	a.t.Helper()
	variables := strings.NewReplacer("$job", "writ", "$namespace", "", "$cluster", "", "$__rate_interval", "10s")
	return eventually(a.t, func(ctx context.Context) (string, error) {
		text, err := get(ctx, a.url+"/api/v1/query?query="+url.QueryEscape(variables.Replace(query)))
		if err == nil && (!strings.Contains(text, `"status":"success"`) || !strings.Contains(text, want)) {
			err = fmt.Errorf("the panel %q must show %s: %s", title, want, text)
		}
		return text, err
	})
}

// awaitPanels runs all queries of the dashboard until each succeeds, and the first one of each panel in want
// returns the wanted text.
func (a *alerts) awaitPanels(want map[string]string) {
	a.t.Helper()
	for _, p := range a.panels() {
		for _, target := range p.Targets {
			a.awaitQuery(p.Title, target.Expr, want[p.Title])
			delete(want, p.Title)
		}
	}
	if len(want) > 0 {
		a.t.Errorf("these panels are missing: %v", want)
	}
}

// showsPausedSink covers that the deliveries which a paused sink postpones do not appear as refused commands.
func showsPausedSink(t *testing.T, c *testCluster, watched *alerts) {
	t.Helper()
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer receiver.Close()
	c.setDefinition(nodev1.Definition_SINK, fmt.Sprintf(`{"webhook": {"url": %q}, "subscribe": {"account": ["*"]}}`, receiver.URL))
	pause := &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Pause: []string{"edge"}}
	noError(t, second(c.admin().ChangeDefinitions(t.Context(), pause)))

	ctx, stop := context.WithCancel(t.Context())
	stopped, cl := make(chan struct{}), c.client()
	defer func() { stop(); <-stopped }()
	go func() {
		defer close(stopped)
		for i := 0; ctx.Err() == nil; i++ {
			_, _ = cl.Submit(ctx, "account", fmt.Sprint("a", i%4), fmt.Sprint("k", i), eur(1), client.SubmitOptions{})
			select {
			case <-ctx.Done():
			case <-time.After(200 * time.Millisecond): // a steady load
			}
		}
	}()

	const postponed, refusals, sends = "Postponed deliveries per second", "Refusals per second", "Sends per event"
	watched.awaitQuery("Stopped sinks and sources", `max(writ_sink_paused) == 1`, `"value"`)
	onlyPostponed := fmt.Sprintf("(%s) > 0 unless on () (%s) > 0", watched.firstQuery(postponed), watched.firstQuery(refusals))
	watched.awaitQuery(postponed, onlyPostponed, `"value"`)
	watched.awaitPanels(map[string]string{"Problems": `"code":"sink_paused"`, "Nodes down": `"0"]`})

	resume := &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Resume: []string{"edge"}}
	noError(t, second(c.admin().ChangeDefinitions(t.Context(), resume)))
	watched.awaitQuery(sends, fmt.Sprintf("round(%s)", watched.firstQuery(sends)), `"1"]`)
}
