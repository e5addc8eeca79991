// Package apps keeps a node's registry in step with the apps in the meta state, and decides which changes to
// those apps are allowed. An app is a set of kinds whose handlers run in workers.
package apps

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/actors/apps/manifest"
	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
)

// Builder builds registries from a binary's kinds and from apps.
type Builder struct {
	Compiled []model.Definer
	// NewRegistry builds a registry from the given kinds, which it validates, and from Writ's internal kinds.
	NewRegistry func(...model.Definer) (*model.Registry, error)
	// loaded returns the versions that a node has loaded, by their hashes. It is nil outside a node.
	loaded func() map[string]*Version
}

// Load is like the function [Load], but reuses a version that the node has loaded, so that a change to one app
// does not decode the manifests of all. Do not call the handlers of the result.
func (b Builder) Load(stored *nodev1.AppVersion) (*Version, error) {
	if b.loaded != nil {
		if v := b.loaded()[stored.GetHash()]; v != nil && proto.Equal(v.stored, stored) {
			return v, nil
		}
	}
	return Load(stored, nil)
}

// Version is one version of an app with the definitions of its kinds.
type Version struct {
	*manifest.App
	Definitions []model.Definer
	stored      *nodev1.AppVersion
}

// Load validates a version of an app as the meta state stores it, and builds the definitions of its kinds. If
// the runner is nil, the kinds can decode data, but their handlers fail.
func Load(stored *nodev1.AppVersion, runner manifest.Runner) (*Version, error) {
	// Decoding takes many times the size. The exact limit leaves out the types of fields, so it needs the decoded form.
	if size := len(stored.GetManifest()); size > manifest.MaxLine {
		return nil, fmt.Errorf("the manifest has %d bytes, and the limit is %d: split the app", size, manifest.MaxBytes)
	}
	m := &appv1.Manifest{}
	if err := proto.Unmarshal(stored.GetManifest(), m); err != nil {
		return nil, fmt.Errorf("decode the manifest: %w", err)
	}
	if !stored.GetTyped() {
		m = manifest.WithoutTypes(m)
	}
	app, err := manifest.Load(stored.GetHash(), m)
	if err != nil {
		return nil, err
	}
	return &Version{app, app.Kinds(runner), stored}, nil
}

// Stored returns an app in the form in which the meta state holds it.
func Stored(app *manifest.App) (*nodev1.AppVersion, error) {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(app.Manifest)
	return &nodev1.AppVersion{Hash: app.Hash, Manifest: data, Typed: app.HasTypes()}, err
}

// KindNames returns the names of the version's kinds.
func (v *Version) KindNames() (names []string) {
	for _, k := range v.Definitions {
		names = append(names, k.Definition().Name())
	}
	return names
}

// Build returns a registry with the compiled kinds and those of the versions. A compiled kind hides a deployed
// kind of the same name.
func (b Builder) Build(versions ...*Version) (*model.Registry, error) {
	kinds, messages, linked := slices.Clone(b.Compiled), map[protoreflect.FullName]protoreflect.MessageType{}, b.compiledFiles()
	owners := map[protoreflect.FullName]*Version{}
	for _, v := range versions {
		for _, k := range v.Definitions {
			if !b.compiles(k.Definition().Name()) {
				kinds = append(kinds, k)
			}
		}
		// Several apps may define the same message type, but gRPC reflection needs a single
		// definition. Use the definition that [manifest.App.Rank] ranks highest.
		for name, t := range v.Messages {
			if d, err := protoregistry.GlobalFiles.FindDescriptorByName(name); err == nil && linked[d.ParentFile().Path()] {
				continue
			}
			if owner := owners[name]; owner == nil || v.Rank(name) > owner.Rank(name) {
				messages[name], owners[name] = t, v
			}
		}
	}
	registry, err := b.NewRegistry(kinds...)
	if err != nil {
		return nil, err
	}
	registry.Load().Messages = messages
	return registry, nil
}

// BuildCurrent is like Build, for the current version of each app. Do not call the handlers of the apps' kinds.
func (b Builder) BuildCurrent(all map[string]*nodev1.App) (*model.Registry, error) {
	var versions []*Version
	for _, name := range slices.Sorted(maps.Keys(all)) {
		v, err := b.Load(all[name].GetCurrent())
		if err != nil {
			return nil, fmt.Errorf("app %s: %w", name, err)
		}
		versions = append(versions, v)
	}
	return b.Build(versions...)
}

func (b Builder) compiles(kind string) bool {
	return slices.ContainsFunc(b.Compiled, func(k model.Definer) bool { return k.Definition().Name() == kind })
}

// compiledFiles returns the paths of the proto files whose messages the compiled kinds store or handle.
func (b Builder) compiledFiles() map[string]bool {
	paths := map[string]bool{}
	for _, k := range b.Compiled {
		def := k.Definition()
		for _, name := range slices.Concat([]string{string(proto.MessageName(def.NewState()))}, def.Commands(), def.Events(), def.Queries(), def.SinkMessages()) {
			if d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name)); err == nil {
				paths[d.ParentFile().Path()] = true
			}
		}
	}
	return paths
}

// Set holds the apps of one node. It is safe for concurrent use.
type Set struct {
	Builder
	registry *model.Registry
	runner   manifest.Runner

	mu   sync.Mutex // serializes Sync
	view atomic.Pointer[view]
}

// view is the immutable result of one Sync.
type view struct {
	metaVersion   uint64
	hashes        map[string][2]versionID // the current and the next version of each app, even if they cannot be loaded
	current, next map[string]*Version
	byHash        map[string]*Version // both current and next
	problems      map[string]string
	// lacking is nil unless this node has failed to load an app. It is the error to return when a request
	// names an unknown kind, because the kind may belong to that app, and other nodes may serve it.
	lacking error
}

// versionID identifies a stored version. A manifest keeps its hash when the nodes begin to use its types.
type versionID struct {
	hash  string
	typed bool
}

func idOf(v *nodev1.AppVersion) versionID {
	return versionID{v.GetHash(), v.GetTyped()}
}

// NewSet returns an empty Set. Its Sync method replaces the content of the given registry whenever the apps
// change.
func NewSet(builder Builder, registry *model.Registry, runner manifest.Runner) *Set {
	s := &Set{Builder: builder, registry: registry, runner: runner}
	s.view.Store(&view{})
	s.loaded = func() map[string]*Version { return s.view.Load().byHash }
	return s
}

// Sync updates the registry to the apps in a meta state, and reports whether the kinds have changed. It
// ignores a state that is not newer than the last one. An unchanged app keeps its definitions, so its
// entities stay in memory.
func (s *Set) Sync(state *nodev1.MetaState) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.view.Load()
	if state.GetVersion() <= old.metaVersion {
		return false
	}
	hashes := map[string][2]versionID{}
	for name, app := range state.GetApps() {
		hashes[name] = [2]versionID{idOf(app.GetCurrent()), idOf(app.GetNext())}
	}
	v := *old
	v.metaVersion = state.GetVersion()
	defer s.view.Store(&v)
	if maps.Equal(hashes, old.hashes) {
		return false
	}
	v = view{
		metaVersion: state.GetVersion(), hashes: hashes, problems: map[string]string{},
		current: map[string]*Version{}, next: map[string]*Version{}, byHash: map[string]*Version{},
	}
	for _, name := range slices.Sorted(maps.Keys(hashes)) {
		app := state.GetApps()[name]
		if app.GetNext() != nil {
			if next, err := s.load(old, name, app.GetNext()); err == nil {
				v.next[name], v.byHash[next.Hash] = next, next
			} else {
				v.problems[name] = "cannot load the next version: " + err.Error()
			}
		}
		current, err := s.load(old, name, app.GetCurrent())
		if err != nil {
			v.leaveOut(name, err)
			continue
		}
		v.current[name], v.byHash[current.Hash] = current, current
		if i := slices.IndexFunc(current.KindNames(), s.compiles); i >= 0 {
			v.problems[name] = fmt.Sprintf("the node's binary has the kind %s too, and runs it instead of the workers", current.KindNames()[i])
		}
	}
	registry := s.buildView(&v)
	if maps.Equal(v.current, old.current) {
		return false
	}
	s.registry.Store(registry.Load())
	return true
}

// buildView builds the registry of a view's current versions. If they do not fit together, it adds them one by
// one, and leaves out each that fails.
func (s *Set) buildView(v *view) *model.Registry {
	all := slices.SortedFunc(maps.Values(v.current), func(a, b *Version) int { return strings.Compare(a.Name, b.Name) })
	if registry, err := s.Build(all...); err == nil {
		return registry
	}
	var served []*Version
	registry, _ := s.Build() // cannot fail: the node has started with these kinds
	for _, current := range all {
		if with, err := s.Build(append(slices.Clip(served), current)...); err == nil {
			registry, served = with, append(served, current)
		} else {
			v.leaveOut(current.Name, err)
		}
	}
	return registry
}

// leaveOut records that the node cannot serve an app.
func (v *view) leaveOut(app string, why error) {
	delete(v.current, app)
	v.problems[app] = why.Error()
	v.lacking = model.Errorf(model.NotExecuted, `this node cannot load the app %s, so it does not know all kinds: see "writ apps list"`, app)
}

func (s *Set) load(old *view, name string, stored *nodev1.AppVersion) (*Version, error) {
	for _, v := range []*Version{old.current[name], old.next[name]} {
		if v != nil && idOf(v.stored) == idOf(stored) {
			return v, nil
		}
	}
	return Load(stored, s.runner)
}

// Current returns the hash of an app's current version, or "".
func (s *Set) Current(app string) string { return s.view.Load().hashes[app][0].hash }

// Served returns the current version of each app that this node has loaded, in no particular order.
func (s *Set) Served() iter.Seq[*Version] { return maps.Values(s.view.Load().current) }

// Versions returns each app's current version and, if it has one, the version that waits to replace it.
func (s *Set) Versions() []*Version {
	v := s.view.Load()
	return slices.AppendSeq(slices.Collect(maps.Values(v.current)), maps.Values(v.next))
}

// Problems returns the apps that this node does not serve as they were deployed, as a map from the app's name
// to the reason. The caller must not modify the map.
func (s *Set) Problems() map[string]string { return s.view.Load().problems }

// Lacking returns a NOT_EXECUTED error if this node has failed to load an app, and nil otherwise. Such a node
// cannot tell whether a kind that it does not know exists.
func (s *Set) Lacking() error { return s.view.Load().lacking }
