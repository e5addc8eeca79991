package combined

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"writ/actors/apps/manifest"
	"writ/actors/worker"
	nodev1 "writ/proto/writ/node/v1"
	v1 "writ/test/proto/writ/combined/v1"
)

const appName = "generated"

// These are the uses that a release can make of a field number. The two debts differ only in their names.
const (
	unused = iota
	reserved
	debt
	renamedDebt
	bonus
)

// fieldNumbers returns the numbers of the fields that releases add to the app's state and command.
func fieldNumbers() []protowire.Number { return []protowire.Number{2, 3} }

// fieldOption holds the use of a field number.
func fieldOption(n protowire.Number) setting {
	return setting{name: fmt.Sprint("field ", n), values: []string{"unused", "reserved", "debt", "owed", "bonus"}, ofApp: true}
}

// field returns the name and the meaning of a field in a release. The meaning is 0 if the release lacks the field.
func field(r release, n protowire.Number) (name string, meaning uint64) {
	return fmt.Sprint(fieldOption(n).of(r), n), []uint64{0, 0, 1, 1, 2}[r[fieldOption(n).name]]
}

// fieldValues holds the added fields of a message. The thousands of each value are the meaning that it was written with.
type fieldValues map[protowire.Number]uint64

func newFieldValues(r release, cause string) fieldValues {
	values := fieldValues{}
	for _, n := range fieldNumbers() {
		if _, meaning := field(r, n); meaning != 0 {
			values[n] = 1000*meaning + random(0, cause).Uint64N(1000)
		}
	}
	return values
}

func fieldsOf(m proto.Message) fieldValues {
	values := fieldValues{}
	for rest := m.ProtoReflect().GetUnknown(); len(rest) > 0; {
		n, _, tagSize := protowire.ConsumeTag(rest)
		value, size := protowire.ConsumeVarint(rest[tagSize:])
		values[n], rest = value, rest[tagSize+size:]
	}
	return values
}

func (f fieldValues) writeTo(m proto.Message) {
	var data []byte
	for _, n := range slices.Sorted(maps.Keys(f)) {
		data = protowire.AppendVarint(protowire.AppendTag(data, n, protowire.VarintType), f[n])
	}
	m.ProtoReflect().SetUnknown(data)
}

// lacksField reports whether a release since a time has lacked one of a command's added fields.
func (w *world) lacksField(command proto.Message, since time.Time) bool {
	for _, d := range w.deploysSince(since) {
		for n := range fieldsOf(command) {
			if _, meaning := field(d.release, n); meaning == 0 {
				return true
			}
		}
	}
	return false
}

// updateFields checks the added fields of a state, and overwrites them with those of a command, which may be nil.
func (h handler) updateFields(s *handlerRun, state, command proto.Message) (wrong error) {
	if !h.inWorker {
		return nil
	}
	s.fields = fieldsOf(state)
	for n, want := range h.keptFields(s.parent) {
		if s.fields[n] != want {
			wrong = violated("a deploy keeps stored values", "%v has got %d instead of %d in field %d", s, s.fields[n], want, n)
		}
	}
	misread := func(n protowire.Number, value uint64) bool {
		_, meaning := field(h.release, n)
		return meaning != 0 && value/1000 != meaning
	}
	for n, value := range s.fields {
		if name, _ := field(h.release, n); misread(n, value) {
			wrong = violated("a stored value keeps its meaning", "%v has read %d as %s", s, value, name)
		}
	}
	if command != nil {
		sent := fieldsOf(command)
		maps.DeleteFunc(sent, misread) // the client is of a release whose deploy was refused, which Writ cannot know
		maps.Copy(s.fields, sent)
	}
	s.fields.writeTo(state)
	return wrong
}

// keptFields returns the added fields of a step's state that every release since then has had.
func (a *application) keptFields(s *handlerRun) fieldValues {
	if s == nil {
		return nil
	}
	kept := maps.Clone(s.fields)
	for _, d := range a.w.deploysSince(s.at) {
		maps.DeleteFunc(kept, func(n protowire.Number, value uint64) bool {
			_, meaning := field(d.release, n)
			return meaning != value/1000
		})
	}
	return kept
}

// app is the generated kinds that run in workers. Only the driver uses it.
type app struct {
	current   *version
	versions  map[string]*version // by hash
	stop      func()              // nil while the workers are down
	downSince time.Time
	// usedFields holds the field numbers that any release has used or reserved.
	usedFields map[protowire.Number]bool
	removedAt  time.Time
}

// version is one manifest of the app.
type version struct {
	release  release
	previous *version
	file     string
	hash     string
}

// workerApp returns the app of a release. One binary cannot link several versions of a message, so the handlers use
// the added fields as unknown ones, and only the manifest has them. It gets them from a file that sorts first, and
// that imports the release's version of app.proto.
func (a *application) workerApp(r release) worker.App {
	file := protodesc.ToFileDescriptorProto(v1.File_writ_combined_v1_app_proto)
	for _, m := range file.GetMessageType() {
		m.ReservedName = []string{"never_used"} // so that no version equals the linked one
		for _, n := range fieldNumbers() {
			if name, meaning := field(r, n); meaning != 0 {
				m.Field = append(m.Field, &descriptorpb.FieldDescriptorProto{Name: &name, Number: new(int32(n)), Type: descriptorpb.FieldDescriptorProto_TYPE_INT64.Enum()})
			} else if r[fieldOption(n).name] == reserved {
				m.ReservedRange = append(m.ReservedRange, &descriptorpb.DescriptorProto_ReservedRange{Start: new(int32(n)), End: new(int32(n + 1))})
			}
		}
	}
	files, err := protodesc.NewFiles(&descriptorpb.FileDescriptorSet{File: []*descriptorpb.FileDescriptorProto{
		protodesc.ToFileDescriptorProto(v1.File_writ_combined_v1_combined_proto), file,
		{Name: new("a.proto"), Syntax: new("proto3"), Dependency: []string{file.GetName()}, MessageType: []*descriptorpb.DescriptorProto{{Name: new("First")}}},
	}})
	a.w.must(err)
	first, err := files.FindFileByPath("a.proto")
	a.w.must(err)
	app := worker.App{Name: appName, Kinds: a.definitions(r, true), Messages: []proto.Message{dynamicpb.NewMessage(first.Messages().Get(0))}}
	for _, k := range a.all {
		if !k.inWorker {
			app.EmitsTo = append(app.EmitsTo, k.name)
		}
	}
	a.agents.addTo(&app)
	a.notices.addTo(&app)
	a.scans.addTo(&app)
	return app
}

func (a *application) newVersion(r release) *version {
	line, err := a.workerApp(r).Manifest()
	a.w.must(err)
	v := &version{r, a.app.current, a.w.writeFile(a.w.newCause("manifest"), string(line)), manifest.Hash(line)}
	a.app.versions[v.hash] = v
	return v
}

func (a *application) setUpWorkers() {
	a.app = app{versions: map[string]*version{}, usedFields: map[protowire.Number]bool{}}
	for _, n := range fieldNumbers() {
		a.app.usedFields[n] = a.w.release()[fieldOption(n).name] != unused
	}
	a.app.current = a.newVersion(a.w.release())
	a.app.stop = a.startWorker(a.app.current)
	a.w.must(a.w.writ("deploy", "--file", a.app.current.file).err())
}

// startWorker runs a worker until stop is called, which lets it finish its tasks.
func (a *application) startWorker(v *version) (stop func()) {
	w, app := a.w, a.workerApp(v.release)
	cfg := w.credentials.Worker(w.addresses(httpPort)...)
	cfg.Name, cfg.Logger = w.newCause("worker"), slog.New(slog.DiscardHandler)
	ctx, stop := context.WithCancel(w.ctx)
	go func() {
		if err := worker.Run(ctx, cfg, app); err != nil {
			w.report(violated("a worker does not exit by itself", "%v", err))
		}
	}()
	return stop
}

// deployApp deploys a few versions of the app, one after the other. Each changes the same field number and perhaps
// an option, or is a rollback.
func deployApp(w *world, r *rand.Rand) {
	a, n := w.application, pick(r, fieldNumbers()...)
	for range 2 + r.IntN(3) {
		if a.app.stop == nil {
			return
		}
		current := a.app.current
		if current.previous != nil && r.IntN(2) == 0 {
			w.count(appRolledBack)
			a.deployVersion(current.previous, onlyAddsFields(current.previous.release, current.release))
		} else {
			a.deployEdit(r, n)
		}
		w.pass(between(r, time.Second, 12*time.Second))
	}
}

// onlyAddsFields reports whether a release has every field of an earlier one, and reserves the same numbers.
func onlyAddsFields(before, after release) bool {
	return !slices.ContainsFunc(fieldNumbers(), func(n protowire.Number) bool {
		was, is := before[fieldOption(n).name], after[fieldOption(n).name]
		return was != is && (was != unused || is == reserved)
	})
}

// deployEdit deploys a new version. It sometimes removes the app first.
func (a *application) deployEdit(r *rand.Rand, n protowire.Number) {
	w, current := a.w, a.app.current
	was, use := current.release[fieldOption(n).name], pick(r, debt, bonus)
	if was >= debt {
		use = pick(r, unused, reserved, map[int]int{debt: renamedDebt, renamedDebt: debt, bonus: unused}[was])
	}
	safe := use <= reserved || was < debt && !a.app.usedFields[n] // a rename declares no former name
	next := current.release
	if s := pick(r, w.settingsOf(true)...); r.IntN(2) == 0 && !strings.HasPrefix(s.name, "field") {
		next = next.with(s.name, r.IntN(len(s.values)))
	}
	a.app.usedFields[n] = true
	if r.IntN(6) > 0 {
		a.deployVersion(a.newVersion(next.with(fieldOption(n).name, use)), safe)
		return
	}
	w.describe("the app is removed")
	w.stopClients()
	w.operations.Wait()
	period := workersDown
	if !slices.ContainsFunc(a.all, func(k *kind) bool { return k.calls && !k.inWorker }) {
		period |= sinkUndeclared
	}
	end := w.begin(period)
	a.app.removedAt = time.Now()
	w.must(w.eventually(time.Second, func() error {
		began := time.Now()
		out := w.writ("apps", "remove", appName, "--yes")
		if out.status != 0 && strings.Contains(out.stderr, "is needed by") { // they continue once the app is back
			out = w.writ("apps", "remove", appName, "--yes", "--force")
		}
		w.expect(out, began)
		return out.err()
	}))
	if !a.deployVersion(a.newVersion(next.with(fieldOption(n).name, pick(r, debt, bonus))), false) {
		w.insist("deploy", "--file", current.file)
	}
	for _, k := range a.all {
		if k.inWorker { // events to a removed kind are parked
			w.insist("lanes", "replay", "--destination", k.name, "--yes")
		}
	}
	end()
	w.startClients()
}

// repairRemoval replays the lanes that were parked only after the removed app was back. A lane is parked when
// the refusal is committed, which a fault can delay. A restore can bring such a lane back.
func (a *application) repairRemoval(lanes []*nodev1.LaneInfo) {
	if a.app.removedAt.IsZero() || a.app.removedAt.Before(a.w.settledAt) && !a.w.was(rolledBack, a.app.removedAt, time.Now()) {
		return
	}
	for _, k := range a.all {
		if reason := fmt.Sprintf("the kind %q is not defined", k.name); k.inWorker && stuckFor(lanes, reason) {
			a.w.writ("lanes", "replay", "--destination", k.name, "--reason", reason, "--yes")
		}
	}
}

// replayAfterRemoval replays the parked lanes to the given kinds and sinks of the app, if it has been removed or restored.
func (w *world) replayAfterRemoval(lanes []*nodev1.LaneInfo, destinations ...string) {
	for _, kind := range destinations {
		own := slices.DeleteFunc(slices.Clone(lanes), func(l *nodev1.LaneInfo) bool { return l.GetDestination().GetKind() != kind })
		if stuckFor(own, "") && (!w.application.app.removedAt.IsZero() || w.restores() > 0) {
			w.writ("lanes", "replay", "--destination", kind, "--yes")
		}
	}
}

// deployVersion deploys a version as the manual describes, and reports whether the check has allowed it. The check
// must allow a safe change. Whether it may allow any other, the handlers find out from the stored values.
func (a *application) deployVersion(v *version, safe bool) bool {
	w, args := a.w, []string{"deploy", "--file", v.file, "--wait", "20s"}
	w.describe("deploy the app: %s", w.changes(a.app.current.release, v.release))
	stop, finish := a.startWorker(v), w.beginDeploy(w.release().withAppOf(w, v.release))
	deployed := true
	w.must(w.eventually(time.Second, func() error {
		began := time.Now()
		out := w.writ(args...)
		lacksWorker := func(node string) bool {
			dead := func(m *machine) bool {
				return m.name == node && m.process == nil && m.downSince.Before(began.Add(-recoveryTime))
			}
			return strings.Contains(out.stdout, " 0 on "+node) && !slices.ContainsFunc(w.nodes, dead)
		}
		switch {
		case out.status != 0 && slices.ContainsFunc(w.affected(faulty|restarting, began.Add(-recoveryTime), time.Now()), lacksWorker):
			return out.err() // the switch waits for every live node, also for one whose disk hangs
		case !strings.Contains(out.stdout+out.stderr, "BREAKS"):
			w.expect(out, began)
			return out.err()
		case safe:
			if !onlyShortensLifetimes(out) {
				w.report(violated("a safe change needs no --force", "%v", out))
			}
			args = append(args, "--force")
			return out.err()
		}
		w.count(deployRefused)
		deployed = false
		return nil
	}))
	finish(deployed)
	if deployed {
		a.app.current, a.app.stop, stop = v, stop, a.app.stop
	}
	stop()
	return deployed
}

// restoreWorkers starts the workers of the version that a restore has brought back.
func (a *application) restoreWorkers() {
	var apps map[string]struct{ Current, Next string }
	a.w.must(json.Unmarshal([]byte(a.w.insist("apps", "list", "--json").stdout), &apps))
	v := a.app.versions[apps[appName].Current]
	if v == nil { // the app was removed at that moment
		v = a.app.current
	}
	a.w.beginDeploy(a.w.release().withAppOf(a.w, v.release))(true)
	a.app.stop()
	a.app.current, a.app.stop = v, a.startWorker(v)
	if apps[appName].Current != v.hash || apps[appName].Next != "" {
		a.w.insist("deploy", "--file", v.file, "--force")
	}
}

// killWorkers ends all workers in the middle of their tasks, and starts new ones later.
func killWorkers(w *world, r *rand.Rand) {
	a, duration := w.application, faultDuration(r)
	if a.app.stop == nil {
		return
	}
	w.describe("the workers are down for %v", duration)
	w.inject(workersDown, duration, func() { a.app.stop = a.startWorker(a.app.current) })
	w.network.ResetPort(httpPort)
	a.app.stop()
	a.app.stop, a.app.downSince = nil, time.Now()
}
