package evolution

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var seedFlag = flag.Uint64("seed", 1, "the seed of the generated apps; 0 draws one")

// perKind is the number of fields in a kind, which can have that many indexes.
const perKind = 16

// TestSilentDeployKeepsMeaning stores values with one version of an app, and deploys all edits that do not break.
// Afterwards, the handler, the HTTP API and the index must agree on every value. If the deploy has not mentioned a
// field, its values must also mean what they meant before.
func TestSilentDeployKeepsMeaning(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	t.Parallel()
	seed := cmp.Or(*seedFlag, rand.Uint64())
	t.Log("seed", seed)
	for name, l := range libraries() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			(&trial{startCluster(t), l, t.TempDir(), drawChanges(rand.New(rand.NewPCG(seed, 0)), l)}).run()
		})
	}
}

type trial struct {
	cluster
	library
	dir     string
	changes []change
}

// leaf is a value as a handler sees it. Its text is spelled as in JSON.
type leaf struct{ Type, Text, Member string }

func (t *trial) run() {
	first, second := func(c change) field { return c.before }, func(c change) field { return c.after }
	stop := t.release(t.version(first))
	before := map[string][]leaf{}
	for _, c := range t.changes {
		for entity, command := range t.commands(c.before) {
			if command != "" {
				if status, text := t.call(fmt.Sprintf("%s/Put%d", entity, (c.before.number-1)/perKind), t.withEnums(c.before, command)); status != http.StatusOK {
					t.Fatalf("%v: %s: %s", c, command, text)
				}
			}
			before[entity] = t.look(c, entity)
		}
	}
	// A breaking change can make a message undecodable, which hides the bad values of its other fields.
	var worker []string
	var verdicts map[string]string
	for broke := true; broke; {
		worker = t.version(second)
		verdicts, broke = t.revertBreaking(worker)
	}
	stop()
	t.release(worker)
	for _, c := range t.changes {
		for entity, command := range t.commands(c.before) {
			seen := t.look(c, entity)
			if c.edit != "add" && (c.safe() || verdicts[c.before.id()] == "") && !slices.EqualFunc(before[entity], seen, c.sameMeaning) {
				t.Errorf("%v: the handler saw %v, and now sees %v", c, before[entity], seen)
			}
			if command != "" {
				t.compareReads(c, entity, seen)
			}
		}
	}
}

// revertBreaking previews a deploy, and takes back the edits that break. It returns the verdicts by field.
func (t *trial) revertBreaking(worker []string) (verdicts map[string]string, reverted bool) {
	_, report := t.deploy("--dry-run", worker)
	verdicts = map[string]string{}
	for _, found := range regexp.MustCompile(`(?im)^(BREAKS|warning) .*?(c[0-9]+x)`).FindAllStringSubmatch(report, -1) {
		id := strings.ToLower(found[2])
		verdicts[id] = cmp.Or(verdicts[id], found[1])
	}
	counts := map[string]int{}
	for i, c := range t.changes {
		verdict := verdicts[c.before.id()]
		counts[cmp.Or(verdict, "silent")]++
		if (verdict == "BREAKS" && c.safe()) || (verdict != "" && c.edit == "none") {
			t.Errorf("%v: the verdict is %s", c, verdict)
		}
		if verdict == "BREAKS" && c.edit != "none" {
			t.changes[i], reverted = change{"none", c.before, c.before}, true
		}
	}
	t.Log("verdicts", counts)
	return verdicts, reverted
}

func (c change) sameMeaning(was, is leaf) bool {
	for _, m := range c.after.members {
		if m.former != "" && m.former == was.Text {
			was.Text = m.value
		}
	}
	if c.before.name != c.after.name { // a literal has no identifiers
		was.Member, is.Member = "", ""
	}
	return was == is
}

// version builds the app from one side of each change.
func (t *trial) version(side func(change) field) []string {
	var kinds []kind
	for group := range slices.Chunk(t.changes, perKind) {
		k := kind{indexes: map[string]string{}}
		for _, c := range group {
			f := side(c)
			if f.shape != "" {
				k.fields = append(k.fields, f)
			}
			if f.indexed() {
				k.indexes[f.id()] = t.nameOf(f) + map[string]string{"nested": "." + f.id()}[f.shape]
			}
		}
		kinds = append(kinds, k)
	}
	return t.build(t.T, t.dir, kinds)
}

func (t *trial) release(worker []string) (stop func()) {
	if status, output := t.deploy("--min-workers 0", worker); status != 0 {
		t.Fatalf("%.4000s", output)
	}
	return t.start(worker)
}

func (t *trial) nameOf(f field) string {
	if f.shape == "union" {
		return t.variant(f)
	}
	return f.id()
}

// commands returns the command for each of a field's entities. One entity gets none, and so has the initial state.
func (t *trial) commands(f field) map[string]string {
	prefix := fmt.Sprintf("k%d/%s-", (f.number-1)/perKind, f.id())
	all := map[string]string{prefix + "new": "", prefix + "unset": "{}"}
	for i, value := range strings.Fields(f.values) {
		wrapped := map[string]string{"list": "[" + value + "]", "map": `{"k":` + value + "}", "nested": fmt.Sprintf("{%q:%s}", f.id(), value)}
		if f.shape != "" {
			all[fmt.Sprint(prefix, i)] = fmt.Sprintf("{%q:%s}", t.nameOf(f), cmp.Or(wrapped[f.shape], value))
		}
	}
	return all
}

// withEnums adds to a field's command the enums of its kind that JSON must give, each with its first member.
func (t *trial) withEnums(f field, command string) string {
	given := fromJSON[map[string]json.RawMessage](command)
	for _, c := range t.changes {
		other := c.before
		if (other.number-1)/perKind == (f.number-1)/perKind && other.shape == "plain" && given[other.id()] == nil && (other.name == "enum" || other.hasMembers()) {
			given[other.id()] = json.RawMessage(strings.Fields(other.values)[0])
		}
	}
	return toJSON(given)
}

// look returns what a handler sees in an entity's field, which must be the same in its state and in its table.
func (t *trial) look(c change, entity string) []leaf {
	status, text := t.call(entity+"/Look/query", "{}")
	seen := fromJSON[[2][]leaf](fromJSON[struct{ Reply struct{ JSON string } }](text).Reply.JSON)
	if status != http.StatusOK || !slices.Equal(seen[0], seen[1]) {
		t.Errorf("%v: the handler of %s answers %s", c, entity, text)
	}
	return seen[0]
}

// compareReads checks that the HTTP API and the index have the values that the handler sees.
func (t *trial) compareReads(c change, entity string, seen []leaf) {
	_, text := t.call(entity, "")
	read := flatten(fromJSON[struct{ State map[string]any }](text).State[t.nameOf(c.after)])
	if !slices.EqualFunc(seen, read, func(l leaf, text string) bool { return l.Text == text }) {
		t.Errorf("%v: the handler of %s sees %v, and HTTP %q", c, entity, seen, read)
	}
	if !c.after.indexed() {
		return
	}
	kind, id, _ := strings.Cut(entity, "/")
	query, listed := url.Values{"index": {c.after.id()}}, len(seen) > 0 && seen[0].Text != ""
	if listed {
		query.Set("value", seen[0].Text)
	}
	if status, text := t.call(kind+"?"+query.Encode(), ""); status != http.StatusOK || strings.Contains(text, toJSON(id)) != listed {
		t.Errorf("%v: the handler of %s sees %v, and %s finds %.200s", c, entity, seen, query.Encode(), text)
	}
}

// flatten returns the scalars in a JSON value, whose objects have at most one member.
func flatten(value any) (texts []string) {
	switch value := value.(type) {
	case nil:
	case []any:
		for _, item := range value {
			texts = append(texts, flatten(item)...)
		}
	case map[string]any:
		for _, item := range value {
			texts = append(texts, flatten(item)...)
		}
	default:
		texts = append(texts, fmt.Sprint(value))
	}
	return texts
}
