// Package metrics reads the metrics of Writ's nodes.
package metrics

import (
	"context"
	"net/http"
	"strconv"
	"strings"

	"writ/internal/tools/process"
)

// Scrapes holds the metrics of each node, in Prometheus' text format.
type Scrapes []string

// Scrape fetches the metrics of the nodes at the given HTTP addresses.
func Scrape(ctx context.Context, client *http.Client, scheme string, addresses []string) (all Scrapes, _ error) {
	for _, address := range addresses {
		text, err := process.Get(ctx, client, scheme+"://"+address+"/metrics")
		if err != nil {
			return nil, err
		}
		all = append(all, text)
	}
	return all, nil
}

// Values returns the values of a metric, whose name may include its labels.
func (s Scrapes) Values(name string) (values []float64) {
	for line := range strings.Lines(strings.Join(s, "\n")) {
		if strings.HasPrefix(line, name+" ") || strings.HasPrefix(line, name+"{") {
			value, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			values = append(values, value)
		}
	}
	return values
}

// Sum adds up a metric's values over all nodes and labels.
func (s Scrapes) Sum(name string) (sum float64) {
	for _, value := range s.Values(name) {
		sum += value
	}
	return sum
}
