package combined

import (
	"fmt"
	"maps"
	"strings"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
)

// allFeatures returns the parts of the application. To test a new feature of Writ, add an entry.
func allFeatures() []feature {
	accounts := newAccounts()
	return []feature{
		accounts,            // tables, indexes, events, journals, retention, late retries, cancellation
		newTotals(accounts), // read models and their rebuilds
		newPayments(),       // sinks, sources, deferred replies that wait for a sink
		newApprovals(),      // deferred replies that wait for a command, a tenant's limits
		newSessions(),       // short windows, timers, expiry, purging, conditional commands
		&notes{},            // moved commands, repairs, refused deploys
		scratchpads{},       // large tables of deleted entities
		newMeters(),         // repeating timers and schedules
		&tallies{},          // an app that runs in workers
		newBatches(),        // batch jobs, private commands
	}
}

// feature is a part of the application, with its users and its checks. Embed defaults to get the
// methods that a feature does not need.
type feature interface {
	// options returns the settings that a deploy can change.
	options() []setting
	// kinds returns the feature's kinds in one release of the application.
	kinds(r release) []entity.Definer
	// setUp runs once, when the new cluster is ready.
	setUp(w *world)
	// clients returns functions that are each called again and again, in a goroutine of their own.
	clients(w *world) []func(*user)
	// repair does what the manual advises for the problems that Writ lists. It can run at any time.
	repair(w *world)
	// explains reports whether the application has caused a lane to be stuck for the listed reason.
	explains(w *world, lane *nodev1.LaneInfo) bool
	// check runs while the cluster is healthy and the clients are stopped. It is repeated until it
	// returns nil, so it must pass a violation that could disappear again directly to w.report.
	check(w *world) error
}

type defaults struct{}

func (defaults) options() []setting                     { return nil }
func (defaults) setUp(*world)                           {}
func (defaults) repair(*world)                          {}
func (defaults) explains(*world, *nodev1.LaneInfo) bool { return false }

// release is one version of the application. It maps each option's name to the index of its value.
type release map[string]int

// option is a setting in the application's code, with the values that a deploy chooses from.
type option[T comparable] struct {
	name   string
	values []T
	// stays means that no deploy returns to the first value, because the manual forbids that change.
	stays bool
}

func (o option[T]) of(r release) T { return o.values[r[o.name]] }

func (o option[T]) setting() setting {
	s := setting{name: o.name, stays: o.stays}
	for _, v := range o.values {
		s.values = append(s.values, fmt.Sprint(v))
	}
	return s
}

// setting is an option without its type.
type setting = option[string]

func (w *world) settings() (all []setting) {
	for _, f := range w.features {
		all = append(all, f.options()...)
	}
	return all
}

func (w *world) kinds(r release) (all []entity.Definer) {
	for _, f := range w.features {
		all = append(all, f.kinds(r)...)
	}
	return all
}

// with returns a copy of the release in which one option has another value.
func (r release) with(name string, index int) release {
	changed := maps.Clone(r)
	changed[name] = index
	return changed
}

// changes describes how a release differs from an earlier one, or all its values if before is nil.
func (w *world) changes(before, after release) string {
	var parts []string
	for _, s := range w.settings() {
		if before == nil {
			parts = append(parts, s.name+"="+s.of(after))
		} else if s.of(before) != s.of(after) {
			parts = append(parts, fmt.Sprintf("%s from %s to %s", s.name, s.of(before), s.of(after)))
		}
	}
	return strings.Join(parts, ", ")
}
