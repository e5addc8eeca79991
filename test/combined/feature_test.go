package combined

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
)

// allFeatures returns the parts of the application. Most features of Writ belong in the generated kinds, where
// they meet each other.
func allFeatures(a *application) []feature {
	return []feature{
		a,                 // the generated kinds, with their workers, sink, source and jobs
		newTotals(a),      // read models and their rebuilds
		newApprovals(),    // deferred replies that wait for a command, a tenant's limits
		&batches{},        // many commands in one HTTP request
		newShipments(a.w), // deadlines of requests, and calls that cannot be repeated
		newSagas(a.w),     // generated sagas, with requests to entities and to a sink
		a.agents,          // long calls, large messages and stopped functions
		a.notices,         // a sink with many receivers, which gives calls up
		a.scans,           // functions that hang for good
		visits{},          // the removal of finished sagas, and raising the format
		drafts{},          // refused deploys
	}
}

// feature is a part of the application, with its users and its checks. Embed defaults to get the
// methods that a feature does not need.
type feature interface {
	// options returns the settings that a deploy can change.
	options() []setting
	// kinds returns the feature's compiled kinds in one release of the application.
	kinds(r release) []entity.Definer
	// setUp runs once, when the new cluster is ready.
	setUp(w *world)
	// clients returns functions that are each called again and again, in a goroutine of their own.
	clients(w *world) []func(*user)
	// repair does what the manual advises for the problems that Writ lists. It can run at any time.
	repair(w *world, lanes []*nodev1.LaneInfo)
	// explains reports whether the application has caused a lane to be stuck for the listed reason.
	explains(w *world, lane *nodev1.LaneInfo) bool
	// unfinished returns an error while work is under way that must end once the faults and the clients have stopped.
	unfinished(w *world, lanes []*nodev1.LaneInfo) error
	// check runs once after that work has ended.
	check(w *world) error
}

type defaults struct{}

func (defaults) options() []setting                          { return nil }
func (defaults) setUp(*world)                                {}
func (defaults) clients(*world) []func(*user)                { return nil }
func (defaults) repair(*world, []*nodev1.LaneInfo)           {}
func (defaults) explains(*world, *nodev1.LaneInfo) bool      { return false }
func (defaults) unfinished(*world, []*nodev1.LaneInfo) error { return nil }
func (defaults) check(*world) error                          { return nil }

// release is one version of the application. It maps each option's name to the index of its value.
type release map[string]int

// option is a setting in the application's code, with the values that a deploy chooses from.
type option[T comparable] struct {
	name   string
	values []T
	// stays means that no deploy returns to the first value, because the manual forbids that change.
	stays bool
	// ofApp means that the option is in the app's manifest, and not in the nodes' binary.
	ofApp bool
}

func (o option[T]) of(r release) T { return o.values[r[o.name]] }

func (o option[T]) setting() setting {
	s := setting{name: o.name, stays: o.stays, ofApp: o.ofApp}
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

// settingsOf returns the settings of either the app or the nodes' binary.
func (w *world) settingsOf(app bool) []setting {
	return slices.DeleteFunc(w.settings(), func(s setting) bool { return s.ofApp != app })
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

// withAppOf returns a copy of the release that has the app of another release.
func (r release) withAppOf(w *world, other release) release {
	for _, s := range w.settingsOf(true) {
		r = r.with(s.name, other[s.name])
	}
	return r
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
