// Package manifest reads, validates and writes manifests. A manifest describes one version of an app: a set of
// kinds whose handlers run in workers instead of in the nodes.
package manifest

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
)

// PrintEnv names the environment variable that asks an application to print its manifest and exit.
const PrintEnv = "WRIT_PRINT_MANIFEST"

// FileEnv names the environment variable with the file to which the application writes its manifest instead
// of printing it.
const FileEnv = "WRIT_MANIFEST_FILE"

const (
	// MaxBytes limits the size of a stored manifest, because every node holds it in the meta state.
	// The declared types of fields do not count, so that a library that begins to report them fits too.
	MaxBytes = 256 << 10
	// MaxLine limits the size of a manifest as JSON.
	MaxLine  = 16 * MaxBytes
	maxKinds = 64
)

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// App is a valid manifest with its message types. It is immutable.
type App struct {
	Name, Hash string
	// Manifest is the manifest as the cluster stores it: with compiled protobuf descriptors in place of proto
	// source files.
	Manifest *appv1.Manifest
	// Messages holds the message types that are defined in the manifest's own proto files.
	Messages map[protoreflect.FullName]protoreflect.MessageType
	// Functions lists the sink functions that the app's workers run.
	Functions []Function
}

// Hash returns the hash that identifies a manifest. The argument is the line of JSON that the application
// prints as its manifest, without the newline.
//
// It covers the printed bytes, so that no library needs a canonical form of JSON or of descriptors.
func Hash(line []byte) string {
	sum := sha256.Sum256(line)
	return hex.EncodeToString(sum[:])
}

// Parse decodes and validates a manifest from the line of JSON that an application prints. It compiles any
// proto sources in the manifest.
func Parse(line []byte) (*App, error) {
	if len(line) > MaxLine {
		return nil, fmt.Errorf("the manifest has %d bytes of JSON, and the limit is %d: split the app", len(line), MaxLine)
	}
	m := &appv1.Manifest{}
	if err := protojson.Unmarshal(line, m); err != nil {
		return nil, fmt.Errorf("the manifest is not valid, or uses a feature that workers lack in this version: %w", err)
	}
	if len(m.GetProtos()) > 0 {
		if len(m.GetDescriptors()) > 0 {
			return nil, errors.New(`the manifest has both "protos" and "descriptors": keep one`)
		}
		descriptors, err := compile(m.GetProtos())
		if err != nil {
			return nil, fmt.Errorf("the manifest's protos: %w", err)
		}
		m.Protos, m.Descriptors = nil, descriptors
	}
	return Load(Hash(line), m)
}

// Load validates a manifest in its stored form. It does not modify m.
func Load(hash string, m *appv1.Manifest) (*App, error) {
	switch size, kinds := proto.Size(WithoutTypes(m)), len(m.GetKinds()); {
	case !validName.MatchString(m.GetApp()):
		return nil, fmt.Errorf("the app's name is %.64q: use 1 to 64 letters, digits, '-', '_' or '.', and begin with a letter or a digit", m.GetApp())
	case size > MaxBytes:
		return nil, fmt.Errorf("the manifest has %d bytes, and the limit is %d: split the app", size, MaxBytes)
	case kinds == 0 || kinds > maxKinds:
		return nil, fmt.Errorf("the manifest has %d kinds: an app has 1 to %d", kinds, maxKinds)
	}
	if path, found := model.UnknownField(m); found {
		return nil, fmt.Errorf("the manifest uses a feature that this version lacks (field %s): upgrade the nodes", path)
	}
	messages, err := messagesOf(m.GetDescriptors())
	if err != nil {
		return nil, fmt.Errorf("the manifest's messages: %w", err)
	}
	a := &App{Name: m.GetApp(), Hash: hash, Manifest: proto.CloneOf(m), Messages: messages, Functions: functionsOf(m)}
	if err := fieldtype.Validate(a.descriptors()...); err != nil {
		return nil, err
	}
	var errs []error
	for _, kind := range a.Manifest.GetKinds() {
		for _, err := range a.check(kind) {
			errs = append(errs, fmt.Errorf("kind %.64q: %w", kind.GetName(), err))
		}
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	if _, err := model.NewRegistry(a.Kinds(nil)...); err != nil {
		return nil, err
	}
	return a, nil
}

// check sets a kind's defaults, and reports the problems that model.NewRegistry cannot find.
func (a *App) check(kind *appv1.Kind) (errs []error) {
	if strings.HasPrefix(kind.GetName(), "writ.") {
		errs = append(errs, errors.New(`names that begin with "writ." are reserved`))
	}
	const empty = "google.protobuf.Empty"
	for _, c := range kind.GetCommands() {
		c.Reply = cmp.Or(c.GetReply(), empty)
	}
	for _, q := range kind.GetQueries() {
		q.Reply = cmp.Or(q.GetReply(), empty)
	}
	for _, s := range kind.GetSinks() {
		s.Reply = cmp.Or(s.GetReply(), empty)
		if s.GetHandlesUnknown() && !s.GetAnswered() {
			errs = append(errs, fmt.Errorf("it handles the unknown outcomes of sink %.64q, so it must handle the other answers too", s.GetName()))
		}
	}
	for _, r := range kind.GetRequests() {
		r.Reply = cmp.Or(r.GetReply(), empty)
	}
	for _, name := range usedMessages(kind) {
		if a.Message(name) == nil {
			errs = append(errs, fmt.Errorf("message %.128q is not defined in the manifest: define it, and name it with its package", name))
		}
	}
	if kind.GetState() != "" && a.Messages[protoreflect.FullName(kind.GetState())] == nil && a.Message(kind.GetState()) != nil {
		errs = append(errs, fmt.Errorf("its state is %s: use one of the app's own messages", kind.GetState()))
	}
	return errs
}

// usedMessages returns the names of the messages that a kind refers to, sorted.
func usedMessages(kind *appv1.Kind) []string {
	names := slices.Concat([]string{kind.GetState()}, kind.GetEvents(), slices.Collect(maps.Values(kind.GetTables())))
	add := func(message, reply string) {
		names = append(names, message)
		if reply != "" {
			names = append(names, reply)
		}
	}
	for _, c := range kind.GetCommands() {
		add(c.GetMessage(), c.GetReply())
		for _, step := range c.GetSaga().GetSteps() {
			if step.GetInput() != "" {
				add(step.GetInput(), "")
			}
		}
	}
	for _, r := range kind.GetRequests() {
		add(r.GetCommand(), r.GetReply())
	}
	for _, q := range kind.GetQueries() {
		add(q.GetMessage(), q.GetReply())
	}
	for _, s := range kind.GetSinks() {
		add(s.GetRequest(), s.GetReply())
	}
	for _, j := range kind.GetJournals() {
		add(j.GetMessage(), "")
	}
	for _, s := range kind.GetSchedules() {
		add(s.GetCommand(), "")
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Message returns the named message type if the app defines it or it is built in, and otherwise nil.
func (a *App) Message(name string) protoreflect.MessageType {
	if t := a.Messages[protoreflect.FullName(name)]; t != nil {
		return t
	}
	return builtInMessage(protoreflect.FullName(name))
}

// Kind returns the kind with the given name, or nil.
func (a *App) Kind(name string) *appv1.Kind {
	for _, kind := range a.Manifest.GetKinds() {
		if kind.GetName() == name {
			return kind
		}
	}
	return nil
}

// Runner runs the handlers of apps.
type Runner interface {
	// StateType returns the message type in which a kind's states are held in memory. The result must have
	// the same descriptor as the argument.
	StateType(dynamic protoreflect.MessageType) protoreflect.MessageType
	// Handlers returns a function that gives the kind's handler for a [model.Role], such as commands or events.
	// Each handler calls a worker that runs this version of the app.
	Handlers(app *App, kind string) func(model.Role) model.Func
}

// Kinds returns new definitions of the app's kinds. If runner is nil, they can decode and describe data, but
// their handlers fail.
func (a *App) Kinds(runner Runner) (kinds []model.Definer) {
	if runner == nil {
		runner = noWorkers{}
	}
	for _, kind := range a.Manifest.GetKinds() {
		def := model.NewDefinition(kind.GetName(), nil)
		def.App, def.Hash, def.FullRequests = a.Name, a.Hash, a.Manifest.GetFullRequests()
		def.Messages, def.EmitsTo = a.Messages, a.Manifest.GetEmitsTo()
		for _, s := range kind.GetSinks() {
			if slices.Contains(a.Functions, Function{kind.GetName(), s.GetName(), s.GetRequest()}) {
				def.FunctionReplies = append(def.FunctionReplies, s.GetReply())
			}
		}
		def.Define(model.Deployed{
			Kind: kind, State: runner.StateType(a.Message(kind.GetState())), Message: a.Message,
			Handler: runner.Handlers(a, kind.GetName()),
		})
		kinds = append(kinds, def)
	}
	return kinds
}

type noWorkers struct{}

func (noWorkers) StateType(dynamic protoreflect.MessageType) protoreflect.MessageType { return dynamic }

func (noWorkers) Handlers(app *App, _ string) func(model.Role) model.Func {
	return func(model.Role) model.Func {
		return func(*model.Run, proto.Message, proto.Message) (proto.Message, error) {
			return nil, fmt.Errorf("the handlers of app %s run only in its workers", app.Name)
		}
	}
}

// Rank returns the rank of this app's definition of a message type. If several apps define the same type,
// the highest rank wins. The rank is 2 if the message's proto package has the app's name, 1 if the app's
// kinds store or handle the message, and 0 otherwise.
func (a *App) Rank(message protoreflect.FullName) int {
	if t := a.Messages[message]; t != nil && string(t.Descriptor().ParentFile().Package()) == a.Name {
		return 2
	}
	if slices.ContainsFunc(a.Manifest.GetKinds(), func(kind *appv1.Kind) bool { return slices.Contains(usedMessages(kind), string(message)) }) {
		return 1
	}
	return 0
}
