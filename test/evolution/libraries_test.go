package evolution

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
)

// library writes the source code of an app. Each group of fields becomes a kind kN with the state SN, and with the
// command PutN, which has the same fields but requires none. The handlers are in testdata.
type library struct {
	offers func(valueType) bool
	shapes []string
	// variant returns the name of a field in a union.
	variant func(field) string
	// build writes the app into a directory that all versions share, and returns the command that runs it.
	build func(t *testing.T, dir string, kinds []kind) []string
}

// kind has the fields of one version of a kind, and the paths of the indexed ones by their names.
type kind struct {
	fields  []field
	indexes map[string]string
}

func libraries() map[string]library {
	shapes := []string{"plain", "optional", "list", "map", "nested", "union", "required"}
	variant := func(f field) string { return f.id() + "_v" }
	return map[string]library{
		"python": {func(t valueType) bool { return t.python != "" }, shapes, func(f field) string {
			return f.id() + "_" + strings.ToLower(strings.NewReplacer("@", f.enum(), "Literal", "str").Replace(f.python))
		}, buildPython},
		"typescript": {func(t valueType) bool { return t.typescript != "" }, shapes, variant, buildTypeScript},
		"go":         {func(t valueType) bool { return t.proto != "" }, shapes, variant, buildGo},
	}
}

// otherVariant is added to a field's number for the second variant of its union.
const otherVariant = 1000

func join[E any](list []E, separator string, text func(E) string) string {
	var texts []string
	for _, e := range list {
		texts = append(texts, text(e))
	}
	return strings.Join(slices.DeleteFunc(texts, func(text string) bool { return text == "" }), separator)
}

// messages declares a kind's state and command, after the messages that hold its nested fields.
func (k kind) messages(n int, declare func(name string, fields []field)) {
	put := slices.Clone(k.fields)
	for i, f := range put {
		switch f.shape {
		case "nested":
			f.shape = "plain"
			declare(f.holder(), []field{f})
		case "required":
			put[i].shape = "optional"
		}
	}
	declare(fmt.Sprint("S", n), k.fields)
	declare(fmt.Sprint("Put", n), put)
}

// numbered returns the members of a number enum, each formatted from its name and number.
func (f field) numbered(format string) string {
	members := slices.SortedFunc(slices.Values(f.members), func(a, b member) int { return cmp.Compare(a.value, b.value) })
	return join(members, " ", func(m member) string { return fmt.Sprintf(format, f.enum()+m.identifier, m.value[0]-'a') })
}

func (f field) quotedValues() string {
	return join(f.members, ", ", func(m member) string { return fmt.Sprintf("%q", m.value) })
}

// formerNames returns a JSON object, or "" if no member has a former name.
func (f field) formerNames() string {
	for _, m := range f.members {
		if m.former != "" {
			return fmt.Sprintf("{%q: [%q]}", m.value, m.former)
		}
	}
	return ""
}

func buildPython(t *testing.T, dir string, kinds []kind) []string {
	t.Helper()
	source := testdata(t, "app.py")
	for n, k := range kinds {
		for _, f := range k.fields {
			switch f.name {
			case "enum":
				source += fmt.Sprintf("class %s(enum.IntEnum): %s\n", f.enum(), f.numbered("%s = %d;"))
			case "strenum":
				if f.formerNames() != "" {
					source += fmt.Sprintf("@writ.FormerNames(%s)\n", f.formerNames())
				}
				source += fmt.Sprintf("class %s(enum.Enum): %s\n", f.enum(), join(f.members, "; ", func(m member) string { return fmt.Sprintf("%s = %q", m.identifier, m.value) }))
			}
		}
		k.messages(n, func(name string, fields []field) {
			source += fmt.Sprintf("@dataclass(kw_only=True)\nclass %s:\n%s    pass\n", name, join(fields, "", pythonField))
		})
		source += fmt.Sprintf("define('k%d', S%[1]d, Put%[1]d, %s)\n", n, toJSON(k.indexes))
	}
	return []string{"env", "PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH=../../sdk/python", tool(t, "python3"), write(t, dir, "app.py", source+"app.run()\n")}
}

func pythonField(f field) string {
	of, notes, rest := strings.ReplaceAll(f.python, "@", f.enum()), "", ""
	switch {
	case f.shape == "nested":
		of = f.holder()
	case of == "int" || of == "float":
		notes = fmt.Sprintf(", %q", f.name)
	case of == "Literal":
		of += "[" + f.quotedValues() + "]"
		if f.formerNames() != "" {
			notes = ", writ.FormerNames(" + f.formerNames() + ")"
		}
	}
	switch {
	case f.shape == "list":
		of = "list[" + of + "]"
	case f.shape == "map":
		of = "dict[str, " + of + "]"
	case f.shape == "union":
		rest = fmt.Sprintf(" | Annotated[Look, %d] | None", f.number+otherVariant)
	case f.shape == "required":
		notes += ", writ.Required"
	case f.shape != "plain" || f.name == "time":
		of += " | None"
	case f.pinned != "":
		rest = fmt.Sprintf(" = %s(%q)", map[string]string{"literal": "str", "strenum": of}[f.name], f.pinned)
	default:
		rest = fmt.Sprintf(" = zero(%s)", of)
	}
	return fmt.Sprintf("    %s: Annotated[%s, %d%s]%s\n", f.id(), of, f.number, notes, rest)
}

func buildTypeScript(t *testing.T, dir string, kinds []kind) []string {
	t.Helper()
	if _, err := os.Stat(filepath.Join(dir, "writ")); err != nil {
		compileLibrary(t, "../..", filepath.Join(dir, "writ"))
	}
	source := testdata(t, "app.mjs")
	for n, k := range kinds {
		for _, f := range k.fields {
			if f.name == "enum" {
				source += fmt.Sprintf("const %s = app.enum(%[1]q, { %s });\n", f.enum(), f.numbered("%s: %d,"))
			}
		}
		k.messages(n, func(name string, fields []field) {
			source += fmt.Sprintf("const %s = app.message(%[1]q, {\n%s});\n", name, join(fields, "", typeScriptField))
		})
		source += fmt.Sprintf("define('k%d', S%[1]d, Put%[1]d, %s);\n", n, toJSON(k.indexes))
	}
	return []string{tool(t, "node"), write(t, dir, "app.mjs", source+"await app.run();\n")}
}

// compileLibrary compiles the TypeScript library of a source tree into a directory.
func compileLibrary(t *testing.T, root, to string) {
	t.Helper()
	run(t, tool(t, "tsc"), "-p", root+"/sdk/typescript", "--skipLibCheck", "--declaration", "false", "--outDir", to)
	write(t, to, "package.json", `{"type": "module"}`)
}

func typeScriptField(f field) string {
	of := "writ." + strings.NewReplacer("@", f.enum(), "#", fmt.Sprint(f.number)).Replace(f.typescript)
	if f.hasMembers() {
		of += fmt.Sprintf("(%d, [%s], { default: %q || undefined, formerNames: %s })", f.number, f.quotedValues(), f.pinned, cmp.Or(f.formerNames(), "{}"))
	}
	return fmt.Sprintf("  %s: %s,\n", f.id(), map[string]string{
		"plain": of, "optional": of + ".optional()", "required": of + ".required()", "list": of + ".repeated()", "map": of + ".byString()",
		"nested": fmt.Sprintf("writ.nested(%d, %s)", f.number, f.holder()),
		"union":  fmt.Sprintf("writ.oneof({ %s_v: %s, %[1]s_look: writ.nested(%[3]d, Look) })", f.id(), of, f.number+otherVariant),
	}[f.shape])
}

func buildGo(t *testing.T, dir string, kinds []kind) []string {
	t.Helper()
	source := `syntax = "proto3"; package app; import "google/protobuf/duration.proto"; import "google/protobuf/timestamp.proto";
		message Look {} message Seen { string json = 1; }`
	source += `import "writ/schema/v1/options.proto";`
	main := testdata(t, "main.go.txt") + "func main() { worker.Main(worker.App{Name: \"app\", Kinds: []entity.Definer{\n"
	for n, k := range kinds {
		for _, f := range k.fields {
			if f.name == "enum" {
				source += fmt.Sprintf("enum %s { %s }\n", f.enum(), f.numbered("%s = %d;"))
			}
		}
		k.messages(n, func(name string, fields []field) {
			source += fmt.Sprintf("message %s {\n%s}\n", name, join(fields, "", protoField))
		})
		main += fmt.Sprintf("define[*S%d, *Put%[1]d](\"k%[1]d\", %#v),\n", n, k.indexes)
	}
	return compileGo(t, dir, source, main+"}})}\n")
}

// compileGo builds a worker from the sources of its proto file and its program, and returns its command.
func compileGo(t *testing.T, dir, source, main string) []string {
	t.Helper()
	write(t, dir, "go.mod", "module example.com/main\n")
	write(t, dir, "app.proto", source)
	run(t, "go", "run", "writ/cmd/protogen", dir)
	binary := filepath.Join(t.TempDir(), "app")
	run(t, "go", "build", "-gcflags=-N -l", "-ldflags=-s -w", "-o", binary, write(t, dir, "main.go", main), filepath.Join(dir, "app.pb.go"))
	return []string{binary}
}

func protoField(f field) string {
	options := map[string]string{"decimal": `type: DECIMAL default: "0"`, "uuid": "type: UUID", "date": "type: DATE"}[f.name]
	if f.hasMembers() {
		options = fmt.Sprintf("default: %q", cmp.Or(f.pinned, f.members[0].value)) + join(f.members, "", func(m member) string {
			return fmt.Sprintf(" members: {value: %q former_names: %q}", m.value, strings.Fields(m.former))
		})
	}
	if f.shape == "required" {
		options += " required: true"
	}
	if options != "" {
		options = "[(writ.schema.v1.field) = {" + options + "}]"
	}
	of, rest := strings.ReplaceAll(f.proto, "@", f.enum()), fmt.Sprintf(" = %d %s;\n", f.number, options)
	switch f.shape {
	case "nested":
		return fmt.Sprintf("%s %s = %d;\n", f.holder(), f.id(), f.number)
	case "union":
		return fmt.Sprintf("oneof %s { %s %[1]s_v%[3]s Look %[1]s_look = %[4]d; }\n", f.id(), of, rest, f.number+otherVariant)
	case "map":
		of = "map<string, " + of + ">"
	}
	return map[string]string{"optional": "optional ", "list": "repeated "}[f.shape] + of + " " + f.id() + rest
}

func tool(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("SKIP: %s is not installed", name)
	}
	return path
}

func run(t *testing.T, argv ...string) {
	t.Helper()
	processtest.Run(t, process.Command{Args: argv})
}

func testdata(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t *testing.T, dir, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
