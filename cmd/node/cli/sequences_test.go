package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/account"
	"writ/actors/apps/manifest"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/model"
	"writ/base/testutil"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

// A real node goes through random deploys, rollbacks, removals and restores, and stores a state, a table entry,
// a timer and a reply after each. Whatever Writ lets through must keep the meaning of every stored value, fire
// every timer and replay every retry. Safe changes must be let through without --force.
func TestSequencesOfDeploys(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		for mode, compiled := range map[string]bool{"compiled": true, "app": false} {
			virtual.Run(t, fmt.Sprint(mode, "-seed-", seed), func(t *testing.T) {
				if testing.Short() && seed > 0 {
					t.Skip("slow")
				}
				(&sequence{t: t, r: rand.New(rand.NewPCG(seed, 0)), compiled: compiled}).run(30)
			})
		}
	}
}

// draftField is a field of a generated message. Its meaning stays the same when it is renamed or retyped.
type draftField struct {
	message, name, scalar string
	number, meaning       int
}

// draft is one version of a generated kind. Its command stores a State and an Entry, sets a timer with a Note,
// and returns a Reply.
type draft struct {
	fields         []draftField
	command, table string
	formerNames    []string
	// added is set if this version has only added a field to the one before.
	added bool
}

var draftMessages = []string{"State", "Entry", "Note", "Reply", "Command"}

func (d draft) of(message string) []draftField {
	return slices.DeleteFunc(slices.Clone(d.fields), func(f draftField) bool { return f.message != message })
}

func (d draft) typeName(message string) string {
	return "seq." + strings.Replace(message, "Command", d.command, 1)
}

// meanings has the values of fields, by their meaning.
type meanings map[int]string

// draftEntity is what one command has stored.
type draftEntity struct {
	command proto.Message
	values  map[string]meanings // by message
}

// past is everything that a restore takes back.
type past struct {
	versions []draft // a rollback removes the last
	used     []draftField
	entities map[string]draftEntity
	fired    map[string]bool
}

func (p past) clone() past {
	return past{slices.Clone(p.versions), slices.Clone(p.used), maps.Clone(p.entities), maps.Clone(p.fired)}
}

type sequence struct {
	t        *testing.T
	r        *rand.Rand
	compiled bool
	names    int
	// files and types are the global registries without generated messages.
	files *protoregistry.Files
	types *protoregistry.Types

	config     node.Config
	node       *node.Node
	client     *client.Client
	stopWorker func()
	current    *draftBuild

	mu sync.Mutex // handlers use entities and fired
	past
}

// draftBuild is a draft with its message types. It runs the handlers.
type draftBuild struct {
	draft
	s   *sequence
	app *manifest.App
}

func (s *sequence) build(d draft) *draftBuild {
	source := `syntax = "proto3"; package seq; message Look {}`
	for _, message := range draftMessages {
		source += " message " + strings.TrimPrefix(d.typeName(message), "seq.") + " {"
		for _, f := range d.of(message) {
			source += fmt.Sprintf(" %s %s = %d;", f.scalar, f.name, f.number)
		}
		source += " }"
	}
	formerNames, _ := json.Marshal(d.formerNames) // strings encode
	app, err := manifest.Parse(fmt.Appendf(nil, `{"app": "seq", "protos": {"seq.proto": %q}, "kinds": [{"name": "thing", "state": "seq.State", "tables": {%q: "seq.Entry"},
		"commands": [{"message": %q, "reply": "seq.Reply", "former_names": %s}, {"message": "seq.Note"}, {"message": "seq.Look"}]}]}`,
		source, d.table, d.typeName("Command"), formerNames))
	noError(s.t, err)
	return &draftBuild{d, s, app}
}

func (b *draftBuild) empty(message string) proto.Message {
	return b.app.Message(b.typeName(message)).New().Interface()
}

// fill gives each field of a message a value that no other field has.
func (b *draftBuild) fill(message string, m proto.Message) meanings {
	all := meanings{}
	for _, f := range b.of(message) {
		v := protoreflect.ValueOf(map[string]any{"int32": int32(f.meaning), "int64": 5e9 + int64(f.meaning), "string": fmt.Sprint("v", f.meaning)}[f.scalar])
		m.ProtoReflect().Set(m.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(f.name)), v)
		all[f.meaning] = v.String()
	}
	return all
}

// verify checks that each field of a message has the value that an entity stored with that meaning, or none.
func (b *draftBuild) verify(id, message string, from proto.Message) {
	b.s.mu.Lock()
	defer b.s.mu.Unlock()
	data, err := proto.Marshal(from)
	if packed, ok := from.(*anypb.Any); ok {
		data = packed.GetValue()
	}
	m := b.empty(message).ProtoReflect()
	if err != nil || proto.Unmarshal(data, m.Interface()) != nil {
		b.s.t.Errorf("the %s of %s cannot be read", message, id)
	}
	for _, f := range b.of(message) {
		got, field := "", m.Descriptor().Fields().ByName(protoreflect.Name(f.name))
		if m.Has(field) {
			got = m.Get(field).String()
		}
		if want := b.s.entities[id].values[message][f.meaning]; got != want {
			b.s.t.Errorf("MISREAD: %s.%s of %s is %q, but %q was stored", message, f.name, id, got, want)
		}
	}
}

func (*draftBuild) StateType(dynamic protoreflect.MessageType) protoreflect.MessageType {
	return dynamic
}

func (b *draftBuild) Handlers(*manifest.App, string) func(model.Role) model.Func {
	return func(model.Role) model.Func { return b.handle }
}

func (b *draftBuild) handle(c *model.Run, state, command proto.Message) (proto.Message, error) {
	id, key := c.Self().ID, b.table+"\x00entry"
	switch proto.MessageName(command) {
	case "seq.Note":
		b.verify(id, "Note", command)
		b.s.mu.Lock()
		defer b.s.mu.Unlock()
		b.s.fired[id] = true
	case "seq.Look":
		stored, err := c.FirstEntry(key, key+"\x00")
		if err != nil {
			return nil, err
		}
		if stored == nil {
			return nil, model.Reject(entity.NotFound, "NO_ENTRY", "the table is empty")
		}
		b.verify(id, "Entry", &anypb.Any{Value: stored.Data})
		b.verify(id, "State", state)
	default:
		entry, note, reply := b.empty("Entry"), b.empty("Note"), b.empty("Reply")
		for message, m := range map[string]proto.Message{"State": state, "Entry": entry, "Note": note, "Reply": reply} {
			b.fill(message, m)
		}
		c.SetTimer("note", entity.Timer{After: 3 * sequencePause, Command: note})
		data, err := proto.Marshal(entry)
		c.SetEntry(&model.Entry{Key: key, Type: "seq.Entry", Data: data})
		return reply, err
	}
	return b.app.Message("google.protobuf.Empty").New().Interface(), nil
}

// sequencePause is the time between two steps.
const sequencePause = 2 * time.Second

// link makes this process look like a binary that was built from the draft, and returns its kinds. A nil build
// has none.
func (s *sequence) link(b *draftBuild) (kinds []entity.Definer) {
	synctest.Wait() // nothing may be using the registries
	files, types := &protoregistry.Files{}, &protoregistry.Types{}
	s.files.RangeFiles(func(f protoreflect.FileDescriptor) bool { return files.RegisterFile(f) == nil })
	s.types.RangeMessages(func(m protoreflect.MessageType) bool { return types.RegisterMessage(m) == nil })
	if b != nil {
		kinds = b.app.Kinds(b)
		noError(s.t, files.RegisterFile(b.app.Message("seq.State").Descriptor().ParentFile()))
	}
	if b != nil && s.compiled {
		for _, m := range b.app.Messages {
			noError(s.t, types.RegisterMessage(m))
		}
		kinds[0].Definition().App = ""
	}
	protoregistry.GlobalFiles, protoregistry.GlobalTypes = files, types
	return kinds
}

// start restarts the node, with a build if kinds are compiled. It reports whether the node serves.
func (s *sequence) start(b *draftBuild) bool {
	if s.node != nil {
		noError(s.t, s.client.Close())
		noError(s.t, s.node.Stop(s.t.Context()))
	}
	if s.config.Kinds = account.Kinds(); s.compiled {
		s.config.Kinds = append(s.config.Kinds, s.link(b)...)
	}
	s.node = startUntilCleanup(s.t, s.config)
	var err error
	s.client, err = client.New(client.Config{Addresses: []string{s.node.Addresses().GRPC}})
	noError(s.t, err)
	refuses := func() bool { return strings.Contains(s.node.Readiness().Reasons["kinds"], "misread") }
	testutil.WaitUntil(s.t, "the node to serve or refuse", func() bool { return refuses() || s.node.Readiness().Ready })
	if refuses() {
		return false
	}
	testnode.AwaitReady(s.t, s.node)
	return true
}

// work replaces the worker with one of a build.
func (s *sequence) work(b *draftBuild) {
	s.stopWorker()
	ctx, cancel := context.WithCancel(s.t.Context())
	app, done := worker.App{Name: "seq", Kinds: s.link(b)}, make(chan error)
	config := worker.Config{URLs: []string{"http://" + s.node.Addresses().HTTP}, Logger: s.config.Logger}
	go func() { done <- worker.Run(ctx, config, app) }()
	s.stopWorker = sync.OnceFunc(func() { cancel(); noError(s.t, <-done) })
}

// writ runs a subcommand in a binary with the given kinds, and reports whether it has succeeded.
func (s *sequence) writ(kinds []entity.Definer, args ...string) bool {
	var out bytes.Buffer
	err := run(s.t.Context(), append(args, "--addr", s.node.Addresses().GRPC), append(account.Kinds(), kinds...), streams{&out, &out})
	if err != nil && !strings.Contains(out.String(), "BREAKS") {
		s.t.Fatalf("%q: %v\n%s", args, err, &out)
	}
	if err != nil {
		s.t.Log(out.String())
	}
	return err == nil
}

// deploy tries to make a draft the running version, and reports whether Writ has allowed it. If check is false,
// only the node judges compiled kinds.
func (s *sequence) deploy(d draft, check bool, flags ...string) bool {
	b := s.build(d)
	if s.compiled {
		if check && !s.writ(s.link(b), "check") {
			s.link(s.current)
			return false
		}
		if !s.start(b) {
			if check || !s.start(s.current) {
				s.t.Fatalf("the node refuses what the check has passed, or what it ran before: %v", s.node.Readiness())
			}
			return false
		}
	} else {
		file := manifestFileOf(s.t, worker.App{Name: "seq", Kinds: s.link(b)})
		if !s.writ(nil, append([]string{"deploy", "--file", file, "--min-workers", "0"}, flags...)...) {
			return false
		}
		s.work(b)
	}
	s.current, s.used = b, append(s.used, d.fields...)
	return true
}

func (s *sequence) newField(message string, number int) draftField {
	s.names++
	return draftField{message, fmt.Sprint("f", s.names), []string{"int32", "int64", "string"}[s.r.IntN(3)], number, s.names}
}

// edit returns the running draft with one change, and whether that change is certainly safe.
func (s *sequence) edit() (d draft, what string, safe bool) {
	d = s.current.draft
	d.fields, d.added = slices.Clone(d.fields), false
	message := draftMessages[s.r.IntN(len(draftMessages))]
	own := d.of(message)
	at := slices.Index(d.fields, own[s.r.IntN(len(own))])
	f, fresh := &d.fields[at], s.newField(message, 1)
	taken := func(in []draftField) bool {
		return slices.ContainsFunc(in, func(f draftField) bool { return f.message == message && f.number == fresh.number })
	}
	switch n := s.r.IntN(16); {
	case n < 3 && len(own) > 1:
		what, d.fields = fmt.Sprint("remove ", *f), slices.Delete(d.fields, at, at+1)
		return d, what, true
	case n < 10:
		for taken(own) { // people take the next free number
			fresh.number++
		}
		d.fields, d.added = append(d.fields, fresh), true
		return d, fmt.Sprint("add ", fresh), !taken(s.used)
	case n == 10:
		f.name = fresh.name
		return d, fmt.Sprint("rename ", *f), false // it declares no former name
	case n == 11:
		f.scalar = fresh.scalar
		return d, fmt.Sprint("retype ", *f), false
	case n == 12:
		other := &d.fields[slices.Index(d.fields, own[0])]
		f.number, other.number = other.number, f.number
		return d, fmt.Sprint("swap ", *f, *other), false
	case n == 13:
		d.table = fresh.name
		return d, "rename the table", false
	case n == 14:
		d.formerNames = append(slices.Clone(d.formerNames), d.typeName("Command"))
	}
	d.command = "Put" + fresh.name
	return d, fmt.Sprint("rename the command, with the former names ", d.formerNames), len(d.formerNames) > len(s.current.formerNames)
}

// change deploys an edit, perhaps of a kind that was removed before.
func (s *sequence) change(removed bool) bool {
	d, what, safe := s.edit()
	s.t.Log(what)
	// A node does not refuse a renamed table, which loses nothing.
	ok := s.deploy(d, removed || d.table != s.current.table || s.r.IntN(2) == 0)
	if ok {
		s.versions = append(s.versions, d)
	} else if safe {
		s.t.Errorf("REFUSED a safe change: %s", what)
	}
	return ok
}

func (s *sequence) rollBack() {
	s.t.Log("roll back")
	last := len(s.versions) - 1
	ok := s.deploy(s.versions[last-1], s.r.IntN(2) == 0)
	if !ok && s.current.added {
		s.t.Error("REFUSED the rollback of an added field")
		ok = s.deploy(s.versions[last-1], false, "--force")
	}
	if ok {
		s.versions = s.versions[:last]
	}
}

// remove removes the kind, and brings it back, with an edit if Writ allows that.
func (s *sequence) remove() {
	s.t.Log("remove the kind")
	if s.compiled {
		s.start(nil)
	} else {
		s.writ(nil, "apps", "remove", "seq", "--yes")
	}
	if !s.change(true) && !s.deploy(s.current.draft, true) {
		s.t.Fatal("REFUSED to bring the kind back")
	}
}

// backUp returns a function that restores the cluster as it is now.
func (s *sequence) backUp() (restore func()) {
	s.t.Log("back up")
	s.mu.Lock()
	archive, saved, b := s.t.TempDir(), s.clone(), s.current
	s.mu.Unlock()
	s.writ(nil, "backup", "create", "--unencrypted", "--to", archive, "--share", "100")
	return func() {
		s.t.Log("restore")
		s.stopWorker()
		s.config.Dir, _ = restoreBackup(s.t, archive)
		s.start(b)
		s.mu.Lock()
		now := s.fired
		s.past, s.current = saved.clone(), b
		maps.Copy(s.fired, now) // a timer may have fired during the backup
		s.mu.Unlock()
		if !s.compiled {
			s.work(b)
		}
		s.writ(nil, "cluster", "resume")
	}
}

// use stores a new entity, and then reads all entities and repeats their commands.
func (s *sequence) use(id string) {
	b, w := s.current, draftEntity{s.current.empty("Command"), map[string]meanings{}}
	b.fill("Command", w.command)
	for _, message := range draftMessages {
		w.values[message] = b.fill(message, b.empty(message))
	}
	s.mu.Lock()
	s.entities[id] = w
	s.mu.Unlock()
	for _, other := range slices.Sorted(maps.Keys(s.entities)) {
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
		if out, err := s.client.Submit(ctx, "thing", other, "key", s.entities[other].command, client.SubmitOptions{}); err != nil || !out.Replayed && other != id {
			s.t.Errorf("NOT REPLAYED: the command of %s: %v, %v", other, out, err)
		} else {
			b.verify(other, "Reply", out.Reply)
		}
		if _, err := s.client.Submit(ctx, "thing", other, client.NewKey(), b.empty("Look"), client.SubmitOptions{}); err != nil {
			s.t.Errorf("look at %s: %v", other, err)
		}
		cancel()
	}
}

func (s *sequence) run(steps int) {
	s.files, s.types, s.stopWorker = protoregistry.GlobalFiles, protoregistry.GlobalTypes, func() {}
	s.config = testnode.Config(s.t.TempDir(), "sequence", "n1", []string{"n1"})
	s.config.Logger, s.config.Shards, s.config.Web.API = testnode.Logger(s.t, "n1"), 1, "on"
	first := draft{command: "Put", table: "entries"}
	for _, message := range draftMessages {
		first.fields = append(first.fields, s.newField(message, 1), s.newField(message, 2))
	}
	s.past = past{versions: []draft{first}, entities: map[string]draftEntity{}, fired: map[string]bool{}}
	s.start(nil)
	if !s.deploy(first, true) {
		s.t.Fatal("REFUSED the first version")
	}
	defer func() { s.stopWorker() }()
	var restore func()
	for step := 0; step < steps && !s.t.Failed(); step++ {
		s.use(fmt.Sprintf("e%02d", step))
		<-time.After(sequencePause)
		switch n := s.r.IntN(12); {
		case n < 3 && len(s.versions) > 1:
			s.rollBack()
		case n == 3:
			s.remove()
		case n == 4 && restore != nil:
			restore()
			restore = nil
		case n == 4:
			restore = s.backUp()
		default:
			s.change(false)
		}
	}
	s.use("last")
	testutil.WaitUntil(s.t, "all timers to fire", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.t.Failed() || !slices.ContainsFunc(slices.Collect(maps.Keys(s.entities)), func(id string) bool { return !s.fired[id] })
	})
}
