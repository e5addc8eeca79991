package testruntime

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors"
	"writ/actors/apps"
	"writ/actors/apps/manifest"
	"writ/actors/apps/remote"
	"writ/actors/entitytest"
	"writ/actors/sink"
	"writ/actors/worker"
	"writ/base/format"
	"writ/base/model"
	"writ/base/workerproto"
	"writ/internal/node/workersink"
	"writ/internal/services/readers"
	nodev1 "writ/proto/writ/node/v1"
)

// deployment is a set of apps. A deploy makes a new one, because each run of an exploration begins with the first.
type deployment struct {
	session *session
	apps    map[string]app
	// state has the apps and the history of their schemas, as a cluster would.
	state *nodev1.MetaState
	// versions is the number of manifests that have led to it.
	versions int
}

type app struct {
	*manifest.App
	version int // see header.Version
}

func builder() apps.Builder { return apps.Builder{NewRegistry: readers.All().NewRegistry} }

// load returns the deployment with which a test begins.
func (s *session) load(manifests []string) (*deployment, error) {
	d := &deployment{session: s, apps: map[string]app{}, state: &nodev1.MetaState{ActiveFormat: format.Max}}
	for _, line := range manifests {
		next, err := manifest.Parse([]byte(line))
		if err != nil {
			return nil, err
		}
		if _, twice := d.apps[next.Name]; twice {
			return nil, fmt.Errorf("the app %s is given twice: pass its second version to deploy", next.Name)
		}
		d, err = d.with(next)
		if err != nil {
			return nil, err
		}
	}
	return d, d.checkSinks()
}

// with returns the deployment in which an app is added or replaced.
func (d *deployment) with(next *manifest.App) (*deployment, error) {
	stored, err := apps.Stored(next)
	if err != nil {
		return nil, err
	}
	after := &deployment{d.session, maps.Clone(d.apps), proto.CloneOf(d.state), d.versions + 1}
	after.apps[next.Name] = app{next, d.versions}
	rules := apps.Rules{Builder: builder(), Check: func(*nodev1.MetaState, *model.Registry) error { return nil }}
	return after, rules.Change(after.state, &nodev1.DeployRequest{
		App: next.Name, Change: &nodev1.DeployRequest_Version{Version: stored}, Replaces: d.state.GetApps()[next.Name].GetCurrent().GetHash(),
	})
}

// checkSinks refuses the declarations that a node would. A world replaces the connectors, and would not notice.
func (d *deployment) checkSinks() error {
	registry, err := builder().NewRegistry(d.kinds()...)
	if err != nil {
		return err
	}
	return sink.CheckDeclarations(registry, workersink.Node{}.Connectors())
}

// kinds returns new definitions of the apps' kinds, and of stand-ins for the other destinations of their events.
func (d *deployment) kinds() (kinds []model.Definer) {
	for _, name := range slices.Sorted(maps.Keys(d.apps)) {
		kinds = append(kinds, d.apps[name].Kinds(d.session.runner(d.apps[name].version))...)
	}
	outside := d.outside()
	for _, name := range slices.Sorted(maps.Keys(outside)) {
		kinds = append(kinds, standIn(name, outside[name]))
	}
	return kinds
}

// outside returns the names in emits_to that are no app's kinds or sinks, each with the messages that it can get.
func (d *deployment) outside() map[string]model.Messages {
	outside, inside := map[string]model.Messages{}, []string{"*"}
	for _, name := range slices.Sorted(maps.Keys(d.apps)) {
		a := d.apps[name]
		for _, kind := range a.Manifest.GetKinds() {
			inside = append(inside, kind.GetName())
			for _, declared := range kind.GetSinks() {
				inside = append(inside, declared.GetName())
			}
		}
		for _, to := range a.Manifest.GetEmitsTo() {
			if outside[to] == nil {
				outside[to] = model.Messages{}
			}
			maps.Copy(outside[to], a.Messages)
		}
	}
	for _, name := range inside {
		delete(outside, name)
	}
	return outside
}

// standIn returns a kind that accepts the messages as events, without any effect. It has no commands, so a request to it
// fails the test instead of getting an invented answer.
func standIn(name string, messages model.Messages) *model.Definition {
	empty := (*emptypb.Empty)(nil).ProtoReflect().Type()
	messages[empty.Descriptor().FullName()] = empty
	def := model.NewDefinition(name, empty)
	def.App, def.Messages = "not-loaded", messages
	for _, message := range messages {
		def.AddEvent(&model.Handler{Type: message, Func: func(r *model.Run, _, _ proto.Message) (proto.Message, error) { return nil, r.Ignore() }}, false)
	}
	return def
}

// runner runs the handlers of one version in the test's process.
func (s *session) runner(version int) apps.Runner {
	return apps.Runner{Pool: remote.NewPool(remote.Config{
		Limits: actors.DefaultLimits().OfResults(),
		Logger: slog.New(slog.DiscardHandler),
		Direct: func(tasks *workerproto.Frame) (*workerproto.Frame, error) {
			f, err := s.exchange(&frame{header{Header: tasks.Header, Version: version}, tasks.Data})
			if err != nil {
				return nil, err
			}
			return &workerproto.Frame{Header: f.Header, Data: f.data}, nil
		},
	})}
}

// newMessage returns an empty message as the app of a kind defines it.
func (d *deployment) newMessage(kind, name string) (proto.Message, error) {
	for _, a := range d.apps {
		if of := a.Message(name); of != nil && a.Kind(kind) != nil {
			return of.New().Interface(), nil
		}
	}
	return nil, fmt.Errorf("no app of the Runtime has both the kind %s and the message %s", kind, name)
}

// decode returns a frame's message as the app of a kind defines it.
func (d *deployment) decode(kind string, f *frame) (proto.Message, error) {
	if f.Message == nil {
		return nil, errors.New("the request has no message")
	}
	m, err := d.newMessage(kind, f.Message.Type)
	if err != nil {
		return nil, err
	}
	data, err := f.bytes(f.Message.Data)
	return m, cmp.Or(err, proto.Unmarshal(data, m))
}

// deploy adds or replaces an app, after the check of "writ deploy".
func (s *session) deploy(t *testing.T, w *entitytest.World, req *frame) error {
	t.Helper()
	next, err := manifest.Parse([]byte(strings.Join(req.Manifests, "")))
	if err != nil {
		return refusedDeploy(err)
	}
	after, err := s.deployed.with(next)
	if err == nil {
		err = after.checkSinks()
	}
	if err == nil && !req.Force {
		err = s.checkData(w, next)
	}
	if err != nil {
		return refusedDeploy(err)
	}
	var functions []worker.SinkFunction
	if s.SinkFunctions {
		functions = s.functions(t, after)
	}
	s.deployed = after
	s.driver.Deploy(w, after.kinds, functions)
	return nil
}

func refusedDeploy(why error) error {
	return model.Errorf(model.Invalid, "nothing was deployed: %v", why)
}

// checkData returns the breaking changes of a version as an error, and prints the others.
func (s *session) checkData(w *entitytest.World, next *manifest.App) error {
	state, version := s.deployed.state, &apps.Version{App: next, Definitions: next.Kinds(nil)}
	history, unread := apps.History(state)
	registry, err := builder().Build(version)
	if err := cmp.Or(unread, err); err != nil {
		return err
	}
	cluster, was := s.driver.Stored(w), state.GetApps()[next.Name]
	cluster.History = history
	cluster.Previous, _ = apps.Describe(next.Name, was.GetPrevious()) // there may be none
	report, _, err := version.Judge(cluster, registry, was.GetCurrent())
	if err != nil {
		return err
	}
	var breaking []string
	for _, change := range report.Changes {
		if change.Breaks {
			breaking = append(breaking, change.String())
		} else {
			fmt.Fprintf(os.Stderr, "writ: note: the deploy of %s: %v\n", next.Name, change)
		}
	}
	if len(breaking) > 0 {
		return fmt.Errorf("undo these breaking changes, or accept them with the option force:\n%s", strings.Join(breaking, "\n"))
	}
	return nil
}
