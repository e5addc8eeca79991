package guarantee

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

// These are the shortest and the longest allowed idempotency windows.
const (
	MinWindow = time.Second
	// MaxWindow is the longest allowed idempotency window. It keeps a key's expiry time, in nanoseconds, from
	// overflowing. An overflowed time would be in the past, and the key would expire at once.
	MaxWindow = 10 * 365 * 24 * time.Hour
)

// WindowOf returns how long a kind's keys are remembered. It uses the first of these that is set: the
// contract's window for that kind, the window in the kind's definition, and the contract's default.
func WindowOf(c *nodev1.Contract, def *model.Definition) time.Duration {
	if d := c.GetWindowByKind()[def.Name()]; d > 0 {
		return time.Duration(d)
	}
	if d := def.Window(); d > 0 {
		return d
	}
	return time.Duration(c.GetWindow())
}

// Windows returns the idempotency window of each registered kind, by the kind's name.
func Windows(c *nodev1.Contract, registry *model.Registry) map[string]time.Duration {
	all := map[string]time.Duration{}
	for _, kind := range registry.Kinds() {
		if def := registry.Kind(kind); def != nil { // a deploy may have just removed it
			all[kind] = WindowOf(c, def)
		}
	}
	return all
}

// CheckContract reports every inconsistency in a contract, such as a window that is shorter than the retry
// horizon.
func CheckContract(c *nodev1.Contract, registry *model.Registry) error {
	var errs []error
	horizon := time.Duration(c.GetRetryHorizon())
	if window := time.Duration(c.GetWindow()); window < MinWindow {
		errs = append(errs, fmt.Errorf("window is %v: the minimum is %v", window, MinWindow))
	} else if window < horizon {
		errs = append(errs, fmt.Errorf("window is %v, but clients may retry a key for %v: a late retry would be executed again; raise --window or lower --retry-horizon", window, horizon))
	}
	for _, kind := range slices.Sorted(maps.Keys(c.GetWindowByKind())) {
		_, err := registry.Find(kind)
		if unknown, ok := errors.AsType[*model.Error](err); ok {
			errs = append(errs, fmt.Errorf("the contract has a window for a kind that this node lacks: %s", unknown.Message))
		}
	}
	all := Windows(c, registry)
	for _, kind := range slices.Sorted(maps.Keys(all)) {
		if d := all[kind]; d != time.Duration(c.GetWindow()) && (d < MinWindow || d < horizon) {
			errs = append(errs, fmt.Errorf("window of kind %s is %v, but clients may retry a key for %v, and the minimum is %v: raise the kind's window or lower --retry-horizon",
				kind, d, horizon, MinWindow))
		}
	}
	return errors.Join(errs...)
}

// CheckAmended validates a new or changed contract, with stricter rules than [CheckContract]. The extra rules
// cannot be in CheckContract, because that function also checks stored contracts, and a new rule there would
// stop the nodes of a running cluster.
func CheckAmended(c *nodev1.Contract, registry *model.Registry) error {
	errs := []error{CheckContract(c, registry)}
	if d := time.Duration(c.GetRetryHorizon()); d < 0 {
		errs = append(errs, fmt.Errorf("retry horizon is %v: it must not be negative", d))
	} else if d == 0 {
		errs = append(errs, errors.New("retry horizon is 0: set it to the longest time for which clients may retry, for example 1m"))
	}
	for _, kind := range slices.Sorted(maps.Keys(c.GetWindowByKind())) {
		if d := time.Duration(c.GetWindowByKind()[kind]); d <= 0 {
			errs = append(errs, fmt.Errorf("window of kind %s is %v: give at least %v, or 0 to remove the contract's window for that kind", kind, d, MinWindow))
		}
	}
	if d := time.Duration(c.GetWindow()); d > MaxWindow {
		errs = append(errs, fmt.Errorf("window is %v: the maximum is %v", d, MaxWindow))
	}
	all := Windows(c, registry)
	for _, kind := range slices.Sorted(maps.Keys(all)) {
		if d := all[kind]; d != time.Duration(c.GetWindow()) && d > MaxWindow {
			errs = append(errs, fmt.Errorf("window of kind %s is %v: the maximum is %v", kind, d, MaxWindow))
		}
	}
	return errors.Join(errs...)
}

// Drift returns an error if this node's settings for the idempotency window or the retry horizon differ from
// the cluster's contract. A value of zero means that the setting was not given, and is not compared.
func Drift(contract *nodev1.Contract, window, horizon time.Duration) error {
	var errs []error
	if window != 0 && window != time.Duration(contract.GetWindow()) {
		errs = append(errs, fmt.Errorf("this node was given --window %v, but the cluster's contract says %v, and the node uses the longer one: remove the flag, or change the contract with \"writ contract set --window\"",
			window, time.Duration(contract.GetWindow())))
	}
	if horizon != 0 && horizon != time.Duration(contract.GetRetryHorizon()) {
		errs = append(errs, fmt.Errorf("this node was given --retry-horizon %v, but the cluster's contract says %v and takes precedence: remove the flag, or change the contract with \"writ contract set --retry-horizon\"",
			horizon, time.Duration(contract.GetRetryHorizon())))
	}
	return errors.Join(errs...)
}

// Amend applies the fields that are set in a request to a contract.
func Amend(c *nodev1.Contract, req *nodev1.SetContractRequest) {
	if req.Window != nil {
		c.Window = req.GetWindow()
	}
	if req.RetryHorizon != nil {
		c.RetryHorizon = req.GetRetryHorizon()
	}
	for kind, window := range req.GetWindowByKind() {
		if window == 0 {
			delete(c.GetWindowByKind(), kind)
			continue
		}
		if c.WindowByKind == nil {
			c.WindowByKind = map[string]int64{}
		}
		c.WindowByKind[kind] = window
	}
}
