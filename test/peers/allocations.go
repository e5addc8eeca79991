package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// allocationsPerCommand waits for a load to begin, and compares the nodes' metrics after its warm-up and shortly
// before its end.
func (r *run) allocationsPerCommand(ctx context.Context) (float64, error) {
	if err := eventually(ctx, func() error {
		_, executed, err := r.totals(ctx, 0)
		if err == nil && executed == 0 {
			err = errors.New("the metrics show no commands")
		}
		return err
	}); err != nil {
		return 0, err
	}
	allocatedBefore, executedBefore, errBefore := r.totals(ctx, r.warmup)
	allocated, executed, err := r.totals(ctx, r.duration*9/10)
	return (allocated - allocatedBefore) / (executed - executedBefore), cmp.Or(errBefore, err)
}

// totals returns the allocations and the executed commands of all nodes, after a delay.
func (r *run) totals(ctx context.Context, delay time.Duration) (allocated, executed float64, _ error) {
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return 0, 0, ctx.Err()
	}
	for _, address := range r.http {
		metrics, err := scrape(ctx, address)
		if err != nil {
			return 0, 0, fmt.Errorf("read the metrics of %s: %w", address, err)
		}
		allocated, executed = allocated+metrics["go_memstats_mallocs_total"], executed+metrics["writ_executed_total"]
	}
	return allocated, executed, nil
}

// scrape returns a node's metrics that have no labels.
func scrape(ctx context.Context, address string) (map[string]float64, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request) // no proxy
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(response.Body)
	metrics := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		if name, value, _ := strings.Cut(strings.TrimSpace(line), " "); name != "#" && !strings.Contains(name, "{") {
			metrics[name], _ = strconv.ParseFloat(value, 64) // only known counters are used
		}
	}
	return metrics, errors.Join(err, response.Body.Close())
}
