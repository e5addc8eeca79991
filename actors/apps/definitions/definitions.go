package definitions

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"writ/base/format"
	"writ/base/textutil"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
)

// Class interprets the definitions of either sinks or sources.
type Class interface {
	// Describe returns a definition's type, target, delivery guarantee and secrets, or an error that says
	// what to fix. It contacts nobody.
	Describe(name, text string, s *nodev1.MetaState) (*nodev1.DefinitionInfo, error)
	// Check contacts the external system from this node, without any effect on that system.
	Check(ctx context.Context, name string) error
	// Consequences returns the warnings that an operator must confirm before a definition is replaced. The
	// new definition is empty if the old one is being removed.
	Consequences(name, old, next string) []string
}

// Monitor is a [Class] that reports the health of its definitions at run time.
type Monitor interface {
	// Health adds problems and warnings to info. It does not wait long for the outside system.
	Health(ctx context.Context, info *nodev1.DefinitionInfo)
}

const checkTimeout = 10 * time.Second

// validName matches names that are also valid as a kind, a file name and a segment of a URL.
var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)

// Noun returns "sink" or "source".
func Noun(class nodev1.Definition_Class) string { return strings.ToLower(class.String()) }

// Parse splits a file of sink or source definitions, and returns the text of each, keyed by its name.
func Parse(file []byte) (map[string]string, error) {
	var parts map[string]json.RawMessage
	if err := decode(file, &parts); err != nil {
		return nil, err
	}
	if len(parts) == 0 {
		return nil, errors.New(`it defines nothing: write {"NAME": {…}}`)
	}
	texts := map[string]string{}
	for name, part := range parts {
		texts[name] = string(part)
	}
	return texts, nil
}

func decode(file []byte, into any) error {
	text, err := textutil.JSONObject(file)
	if err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	return d.Decode(into)
}

// CheckSize refuses a definition that cannot fit the limit, however it is formatted. Call it before decoding, which
// takes many times the size of the text.
func CheckSize(text string) error {
	// An escape such as \u0041 is the most that a character can shrink.
	const longestEscape = 6
	size := len(text)
	for _, space := range []string{" ", "\t", "\r", "\n"} {
		size -= strings.Count(text, space)
	}
	if size > longestEscape*maxText {
		return fmt.Errorf("it has %d bytes, and the limit is %d", size, maxText)
	}
	return nil
}

// canonical sorts the keys of a JSON text and removes white space, so that reformatting a file does not
// change its definitions.
func canonical(text string) (string, error) {
	if err := CheckSize(text); err != nil {
		return "", err
	}
	var value any
	if err := decode([]byte(text), &value); err != nil {
		return "", err
	}
	text, err := encode(value)
	if size := len(text) + 1; size > maxText { // the limit counts a final newline
		return "", fmt.Errorf("it has %d bytes, and the limit is %d", size, maxText)
	}
	return text, err
}

func encode(value any) (string, error) {
	var out strings.Builder
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	err := e.Encode(value)
	return strings.TrimSpace(out.String()), err
}

func stored(s *nodev1.MetaState, class nodev1.Definition_Class) *map[string]*nodev1.Definition {
	if class == nodev1.Definition_SOURCE {
		return &s.Sources
	}
	return &s.Sinks
}

func errUndefined(s *nodev1.MetaState, class nodev1.Definition_Class, name string) error {
	names := slices.Sorted(maps.Keys(*stored(s, class)))
	if len(names) == 0 {
		names = []string{"none"}
	}
	return fmt.Errorf("%s %.64q is not defined; defined: %s", Noun(class), name, strings.Join(names, ", "))
}

// Change sets, removes, pauses or resumes definitions of sinks or sources in the meta state s, and sets Done
// in the response. If the operator must first confirm warnings, it leaves s unchanged and does not set Done.
func Change(s *nodev1.MetaState, class Class, req *nodev1.ChangeDefinitionsRequest) (*nodev1.ChangeDefinitionsResponse, error) {
	noun := Noun(req.GetClass())
	next := map[string]*nodev1.Definition{}
	maps.Copy(next, *stored(s, req.GetClass()))
	res := &nodev1.ChangeDefinitionsResponse{Done: !req.GetDryRun()}
	// The function put stores one definition and records the change. An empty text removes the definition.
	put := func(name, what, text string, paused bool) {
		old, change := next[name], &nodev1.DefinitionChange{Name: name, What: what}
		res.Changes = append(res.Changes, change)
		switch {
		case old.GetJson() == text && old.GetPaused() == paused:
			change.What = "unchanged"
			return
		case old == nil:
			change.What = "created"
		case old.GetJson() != text:
			declared := declarationsOf(class)
			change.Consequences = class.Consequences(name, declared.Complete(name, old.GetJson()), declared.Complete(name, text))
			res.Done = res.GetDone() && (req.GetConfirmed() || len(change.GetConsequences()) == 0)
		}
		next[name] = &nodev1.Definition{Json: text, Paused: paused, Revision: s.GetVersion() + 1, CreatedFormat: createdFormat(s, old)}
		next[name].RefusesExposure = old.GetRefusesExposure() || what == "changed" && s.GetActiveFormat() >= format.VerifiedCredentials
		if text == "" {
			delete(next, name)
		}
	}
	var errs []error
	for _, name := range slices.Concat(req.GetRemove(), req.GetPause(), req.GetResume()) {
		if next[name] == nil {
			errs = append(errs, errUndefined(s, req.GetClass(), name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(req.GetSet())) {
		if text, err := accept(s, class, name, req.GetSet()[name]); err != nil {
			errs = append(errs, fmt.Errorf("%s %.64q: %w", noun, name, err))
		} else {
			put(name, "changed", text, next[name].GetPaused())
		}
	}
	for _, name := range req.GetPause() {
		put(name, "paused", next[name].GetJson(), true)
	}
	for _, name := range req.GetResume() {
		put(name, "resumed", next[name].GetJson(), false)
	}
	for _, name := range req.GetRemove() {
		put(name, "removed", "", false)
	}
	errs = append(errs, checkLimits(s, req.GetClass(), next))
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if res.GetDone() {
		if follower, ok := class.(Follower); ok {
			for name := range req.GetSet() {
				follower.Redefined(s, name, (*stored(s, req.GetClass()))[name].GetJson(), next[name].GetJson())
			}
		}
		*stored(s, req.GetClass()) = next
	}
	return res, nil
}

// Follower is a [Class] that updates other parts of the meta state when one of its definitions is set.
type Follower interface {
	Redefined(s *nodev1.MetaState, name, old, next string)
}

// accept validates a definition, and returns its text in the canonical form in which it is stored.
func accept(s *nodev1.MetaState, class Class, name, text string) (string, error) {
	if !validName.MatchString(name) {
		return "", errors.New("a name has 1 to 64 letters, digits, '-', '_' or '.', and begins with a letter or a digit")
	}
	text, err := canonical(text)
	if err != nil {
		return "", err
	}
	info, err := class.Describe(name, declarationsOf(class).Complete(name, text), s)
	return text, cmp.Or(err, CheckExposure(s, info), checkSettings(s, text))
}

// CheckExposure refuses a new or changed definition that sends credentials without verified TLS. Before format 12, older
// nodes would not understand the setting that allows it.
func CheckExposure(s *nodev1.MetaState, info *nodev1.DefinitionInfo) error {
	if info.GetExposure() == "" || s.GetActiveFormat() < format.VerifiedCredentials {
		return nil
	}
	return errors.New(info.GetExposure())
}

// checkSettings refuses the settings that are valid in a stored definition, but cannot be set now.
func checkSettings(s *nodev1.MetaState, text string) error {
	var settings map[string]any
	_ = decode([]byte(text), &settings) // the class reports a definition that is no object
	if plain, given := settings["plain_decimals"].(bool); given && !plain {
		return errors.New(`requests always have plain decimals: remove "plain_decimals": false`)
	}
	for _, value := range settings {
		if connector, _ := value.(map[string]any); connector["insecure"] != nil {
			return format.Require(s.GetActiveFormat(), format.VerifiedCredentials, `the setting "insecure"`)
		}
	}
	return nil
}

// List describes the definitions, sorted by name, with the problems that they have on this node. It includes
// the sinks or sources that a kind declares in code but that no operator has defined.
func List(ctx context.Context, s *nodev1.MetaState, class Class, secrets func(string) (string, error), req *nodev1.ListDefinitionsRequest) ([]*nodev1.DefinitionInfo, error) {
	names := slices.AppendSeq(declarationsOf(class).Missing(s, req.GetClass()), maps.Keys(*stored(s, req.GetClass())))
	slices.Sort(names)
	if name := req.GetName(); name != "" {
		if !slices.Contains(names, name) {
			return nil, errUndefined(s, req.GetClass(), name)
		}
		names = []string{name}
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var checks sync.WaitGroup
	var list []*nodev1.DefinitionInfo
	for _, name := range names {
		info := Describe(s, class, req.GetClass(), name)
		for _, secret := range info.GetSecrets() {
			if _, err := secrets(secret); err != nil {
				info.Problems = append(info.Problems, err.Error())
			}
		}
		if len(info.GetProblems()) == 0 {
			checks.Go(func() { examine(ctx, class, info, req.GetCheck()) })
		}
		list = append(list, info)
	}
	checks.Wait()
	return list, nil
}

// examine adds the current problems and warnings of a sink or source to info. Its definition must be valid.
// If the flag "check" is set, examine also contacts the external system.
func examine(ctx context.Context, class Class, info *nodev1.DefinitionInfo, check bool) {
	// Run the check before reading the health, because a successful check may clear a known problem.
	if check {
		warn := func(text string) { info.Warnings = append(info.Warnings, text) }
		if err := class.Check(connectors.WithAdviceListener(ctx, warn), info.GetName()); err != nil {
			info.Problems = append(info.Problems, strings.ToValidUTF8(err.Error(), "?"))
		}
	}
	if monitor, ok := class.(Monitor); ok {
		monitor.Health(ctx, info)
	}
	slices.Sort(info.Problems)
	info.Problems = slices.Compact(info.Problems)
}
