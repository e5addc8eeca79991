package pages_test

import (
	"fmt"
	"go/ast"
	"go/doc"
	doccomment "go/doc/comment"
	"go/format"
	"go/parser"
	"go/printer"
	"go/token"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"writ/test/pages"
)

// The references of the libraries are generated from their sources.
func TestReference(t *testing.T) {
	t.Run("go", func(t *testing.T) {
		var text strings.Builder
		for _, dir := range []string{"actors/entity", "actors/client", "actors/worker", "actors/entitytest", "cmd/node/nodetest"} {
			text.WriteString(describePackage(t, dir))
		}
		pages.Generated(t, root+"/docs/reference/go.md", strings.TrimSpace(text.String())+"\n")
	})
	t.Run("python", func(t *testing.T) {
		pages.Generated(t, root+"/docs/reference/python.md", output(t, "python3", root+"/scripts/docs/python_api.py"))
	})
	t.Run("typescript", func(t *testing.T) {
		pages.Generated(t, root+"/docs/reference/typescript.md", output(t, "node", root+"/scripts/docs/typescript_api.mjs", tool(t, "tsc")))
	})
}

// tool returns the path of a program, or skips the test if it is not installed.
func tool(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("SKIP: %s is not installed", name)
	}
	return path
}

func output(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), tool(t, program), args...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// describePackage returns a Go package's documentation as Markdown. It replaces an alias by what package model declares.
func describePackage(t *testing.T, dir string) string {
	t.Helper()
	w := &packageWriter{t: t, positions: token.NewFileSet()}
	w.pkg, w.model = w.parse(dir), w.parse("base/model")
	fmt.Fprintf(&w.out, "## Package %s\n\n`import %q`\n\n", w.pkg.Name, w.pkg.ImportPath)
	w.prose(w.pkg.Doc)
	w.values(append(w.pkg.Consts, w.pkg.Vars...))
	w.functions("### "+w.pkg.Name+".", w.pkg.Funcs)
	for _, typ := range w.pkg.Types {
		if strings.Contains(typ.Doc, "Only Writ uses it") {
			continue
		}
		w.followAlias(typ)
		w.declaration("### "+w.pkg.Name+"."+typ.Name+"\n\n", typ.Decl, typ.Doc)
		w.values(append(typ.Consts, typ.Vars...))
		w.functions("#### "+typ.Name+".", typ.Methods)
		w.functions("### "+w.pkg.Name+".", typ.Funcs)
	}
	return w.out.String()
}

// packageWriter writes the parts of one package's documentation.
type packageWriter struct {
	t          *testing.T
	positions  *token.FileSet
	pkg, model *doc.Package
	out        strings.Builder
}

func (w *packageWriter) parse(dir string) *doc.Package {
	paths, _ := filepath.Glob(filepath.Join(root, dir, "*.go")) // the pattern is valid
	var files []*ast.File
	for _, path := range paths {
		file, err := parser.ParseFile(w.positions, path, nil, parser.ParseComments)
		if err != nil {
			w.t.Fatal(err)
		}
		files = append(files, file)
	}
	pkg, err := doc.NewFromFiles(w.positions, files, "writ/"+dir)
	if err != nil {
		w.t.Fatal(err)
	}
	return pkg
}

func (w *packageWriter) source(node any) string {
	var text strings.Builder
	if err := format.Node(&text, w.positions, node); err != nil {
		w.t.Fatal(err)
	}
	return text.String()
}

// followAlias gives an alias the declaration of its type in package model. The alias's comment ends with a list of
// the members for users, which begins with "Its". Those members take the place of the list.
func (w *packageWriter) followAlias(alias *doc.Type) {
	if !strings.HasSuffix(w.source(alias.Decl), " = model."+alias.Name) {
		return
	}
	typ := w.model.Types[slices.IndexFunc(w.model.Types, func(typ *doc.Type) bool { return typ.Name == alias.Name })]
	text, list, _ := strings.Cut(alias.Doc, "\n\nIts ")
	hidden := func(name string) bool {
		return !slices.Contains(regexp.MustCompile(`\w+`).FindAllString(list, -1), name)
	}
	alias.Doc, alias.Decl = text, typ.Decl
	alias.Methods = slices.DeleteFunc(typ.Methods, func(f *doc.Func) bool { return hidden(f.Name) })
	if s, ok := typ.Decl.Specs[0].(*ast.TypeSpec).Type.(*ast.StructType); ok {
		s.Fields.List = slices.DeleteFunc(s.Fields.List, func(f *ast.Field) bool { return len(f.Names) == 0 || hidden(f.Names[0].Name) })
	}
}

// constant returns the declaration of a constant in package model, without its comment.
func (w *packageWriter) constant(name string) string {
	groups := slices.Clone(w.model.Consts)
	for _, typ := range w.model.Types {
		groups = append(groups, typ.Consts...)
	}
	for _, group := range groups {
		for _, spec := range group.Decl.Specs {
			if value := spec.(*ast.ValueSpec); value.Names[0].Name == name {
				return w.source(&ast.ValueSpec{Names: value.Names, Type: value.Type, Values: value.Values})
			}
		}
	}
	w.t.Fatalf("package model has no constant %s", name)
	return ""
}

func (w *packageWriter) values(values []*doc.Value) {
	for _, value := range values {
		w.declaration("", value.Decl, value.Doc)
	}
}

func (w *packageWriter) functions(prefix string, functions []*doc.Func) {
	for _, f := range functions {
		w.declaration(prefix+f.Name+"\n\n", f.Decl, f.Doc)
		w.examples(f.Examples)
	}
}

func (w *packageWriter) examples(examples []*doc.Example) {
	for _, example := range examples {
		var code strings.Builder
		if err := format.Node(&code, w.positions, &printer.CommentedNode{Node: example.Code, Comments: example.Comments}); err != nil {
			w.t.Fatal(err)
		}
		w.prose("Example: " + example.Doc)
		w.out.WriteString("```go" + strings.ReplaceAll(strings.Trim(code.String(), "{}"), "\n\t", "\n") + "```\n\n")
	}
}

// declaration writes a declaration with its comment. A constant of package model is shown with its value.
func (w *packageWriter) declaration(heading string, decl ast.Decl, text string) {
	code := w.source(decl)
	if alias := regexp.MustCompile(`(?m)\b[A-Z]\w*( +\w+)? += model\.\w+$`); alias.MatchString(code) {
		aligned, err := format.Source([]byte(alias.ReplaceAllStringFunc(code, func(spec string) string {
			return w.constant(strings.Fields(spec)[0])
		})))
		if err != nil {
			w.t.Fatal(err)
		}
		code = string(aligned)
	}
	w.out.WriteString(heading + "```go\n" + code + "\n```\n\n")
	w.prose(text)
}

func (w *packageWriter) prose(text string) {
	markdown := doccomment.Printer{
		HeadingLevel: 4,
		HeadingID:    func(*doccomment.Heading) string { return "" },
		DocLinkURL:   func(*doccomment.DocLink) string { return "" },
	}
	portable := strings.NewReplacer(`\<`, "&lt;", "  - ", "- ") // MkDocs reads both differently from GitHub
	for _, block := range w.pkg.Parser().Parse(text).Content {
		if code, ok := block.(*doccomment.Code); ok {
			w.out.WriteString("```go\n" + code.Text + "```\n\n")
		} else {
			w.out.WriteString(portable.Replace(string(markdown.Markdown(&doccomment.Doc{Content: []doccomment.Block{block}}))) + "\n")
		}
	}
}
