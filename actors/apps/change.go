package apps

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/manifest"
	"writ/base/format"
	"writ/base/model"
	"writ/base/problem"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
)

// These limits keep the meta state small, because it holds all manifests. A backup reads all of that
// state in one response.
const (
	maxApps  = 500
	maxBytes = 4 << 20
)

// Rules decides which changes to the apps in a meta state are allowed.
type Rules struct {
	Builder
	// Check returns an error if the registry's kinds conflict with other settings in the meta state, such as
	// the contract.
	Check func(*nodev1.MetaState, *model.Registry) error
}

// Change applies a deploy request to s. After an error, s may be partly changed and must be discarded.
// Applying the same request again is harmless.
func (r Rules) Change(s *nodev1.MetaState, req *nodev1.DeployRequest) error {
	name, version := req.GetApp(), req.GetVersion()
	app := s.GetApps()[name]
	current := app.GetCurrent().GetHash()
	switch hash, err := hex.DecodeString(version.GetHash()); {
	case !req.GetRemove() && (err != nil || len(hash) != 32):
		return errors.New("the request must remove the app, or have a version with its SHA-256 hash")
	case req.GetRemove() && app == nil:
		return nil
	case version.GetHash() == current && app != nil && (app.GetCurrent().GetTyped() || !version.GetTyped()):
		app.Next, app.MinWorkers = nil, 0
		return nil
	case req.GetReplaces() != current:
		return fmt.Errorf("app %.64q was deployed by somebody else meanwhile: run the command again", name)
	case req.GetRemove():
		if err := record(s, name, nil); err != nil {
			return err
		}
		delete(s.Apps, name)
		return r.validate(s, s.GetApps())
	}
	v, err := Load(version, nil)
	if err != nil {
		return err
	}
	if err := v.CheckFormat(s.GetActiveFormat()); err != nil {
		return err
	}
	if err := r.checkNames(s, name, v); err != nil {
		return err
	}
	if app == nil {
		app = &nodev1.App{}
		if s.Apps == nil {
			s.Apps = map[string]*nodev1.App{}
		}
		s.Apps[name] = app
	}
	app.Next, app.MinWorkers = version, req.GetMinWorkers()
	if err := checkLimits(s); err != nil {
		return err
	}
	// Switch to the new version at once if the app is new, and so has no running version to take over from. Do
	// the same if the request does not ask to wait for workers (MinWorkers is 0), or if they stay the same.
	if current == "" || req.GetMinWorkers() == 0 || current == v.Hash {
		return r.Switch(s, name)
	}
	return r.CheckSwitch(s, name)
}

// checkLimits returns an error if a meta state has too many apps, or if their manifests are too large.
func checkLimits(s *nodev1.MetaState) error {
	count, size := len(s.GetApps()), proto.Size(&nodev1.MetaState{Apps: s.GetApps()})
	if count > maxApps || size > maxBytes {
		return problem.OverLimit("there would be %d apps with %d bytes of manifests, and the limits are %d and %d: remove an app",
			count, size, maxApps, maxBytes)
	}
	return nil
}

// CheckFormat returns an error if the version uses something that needs a newer format than the active one.
func (v *Version) CheckFormat(active uint32) (err error) {
	require := func(feature uint32, what string) { err = cmp.Or(err, format.Require(active, feature, what)) }
	if v.Manifest.GetFullRequests() {
		require(format.FullRequests, "an app of this library with sinks or emits_to")
	}
	if v.HasGivenOrRenamedFields() {
		require(format.GivenFields, "an app of this library with a field that has no default, or a former name,")
	}
	for _, k := range v.Manifest.GetKinds() {
		if slices.ContainsFunc(k.GetRequests(), func(r *appv1.Request) bool { return r.GetUnknown() != appv1.Request_ANSWER }) {
			require(format.UnknownAnswers, "an app of this library with requests to entities")
		}
		if slices.ContainsFunc(k.GetSinks(), manifest.NeedsManyReceivers) {
			require(format.ManyReceivers, "a sink with many receivers")
		}
	}
	return err
}

// checkNames returns an error if the manifest is for another app than the named one, or if one of its kinds
// has the name of a compiled kind or of another app's kind.
func (r Rules) checkNames(s *nodev1.MetaState, name string, v *Version) error {
	if v.Name != name {
		return fmt.Errorf("the request names the app %.64q, but the manifest is that of %q", name, v.Name)
	}
	for _, kind := range v.KindNames() {
		if r.compiles(kind) {
			return fmt.Errorf("kind %q is compiled into the nodes: rename it, or remove it from their binary first", kind)
		}
	}
	for _, other := range slices.Sorted(maps.Keys(s.GetApps())) {
		for _, stored := range []*nodev1.AppVersion{s.GetApps()[other].GetCurrent(), s.GetApps()[other].GetNext()} {
			if other == name || stored == nil {
				continue
			}
			theirs, err := r.Load(stored)
			if err != nil {
				return fmt.Errorf("app %s: %w", other, err)
			}
			if i := slices.IndexFunc(v.KindNames(), func(kind string) bool { return theirs.Kind(kind) != nil }); i >= 0 {
				return fmt.Errorf("kind %q belongs to the app %s: rename it", v.KindNames()[i], other)
			}
		}
	}
	return nil
}

// CheckSwitch returns an error if an app's next version cannot become its current one. A version that was
// valid when it was stored can fail this check, because the cluster's settings may have changed since.
func (r Rules) CheckSwitch(s *nodev1.MetaState, name string) error {
	all := maps.Clone(s.GetApps())
	all[name] = &nodev1.App{Current: all[name].GetNext()}
	return r.validate(s, all)
}

// Switch makes an app's next version current.
func (r Rules) Switch(s *nodev1.MetaState, name string) error {
	if err := r.CheckSwitch(s, name); err != nil {
		return err
	}
	app := s.GetApps()[name]
	if err := record(s, name, app.GetNext()); err != nil {
		return err
	}
	s.Apps[name] = &nodev1.App{Previous: app.GetCurrent(), Current: app.GetNext()}
	if app.GetCurrent().GetHash() == app.GetNext().GetHash() { // only its types have come into use
		s.Apps[name].Previous = app.GetPrevious()
	}
	return nil
}

func (r Rules) validate(s *nodev1.MetaState, all map[string]*nodev1.App) error {
	registry, err := r.BuildCurrent(all)
	if err != nil {
		return err
	}
	for _, kind := range registry.Kinds() {
		if s.GetSinks()[kind] != nil && !r.compiles(kind) {
			return fmt.Errorf("kind %q has the name of a sink: rename it", kind)
		}
	}
	return r.Check(s, registry)
}
