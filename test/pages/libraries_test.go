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

// describePackage returns a Go package's documentation as Markdown, without deprecated names.
func describePackage(t *testing.T, dir string) string {
	t.Helper()
	w := &packageWriter{t: t, positions: token.NewFileSet()}
	paths, _ := filepath.Glob(filepath.Join(root, dir, "*.go")) // the pattern is valid
	var files []*ast.File
	for _, path := range paths {
		file, err := parser.ParseFile(w.positions, path, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	var err error
	if w.pkg, err = doc.NewFromFiles(w.positions, files, "writ/"+dir); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(&w.out, "## Package %s\n\n`import %q`\n\n", w.pkg.Name, w.pkg.ImportPath)
	w.prose(w.pkg.Doc)
	w.values(append(w.pkg.Consts, w.pkg.Vars...))
	w.functions("### "+w.pkg.Name+".", w.pkg.Funcs)
	for _, typ := range w.pkg.Types {
		if w.declaration("### "+w.pkg.Name+"."+typ.Name+"\n\n", typ.Decl, typ.Doc) {
			w.values(append(typ.Consts, typ.Vars...))
			w.functions("#### "+typ.Name+".", typ.Methods)
		}
		w.functions("### "+w.pkg.Name+".", typ.Funcs)
	}
	return w.out.String()
}

// packageWriter writes the parts of one package's documentation.
type packageWriter struct {
	t         *testing.T
	positions *token.FileSet
	pkg       *doc.Package
	out       strings.Builder
}

func (w *packageWriter) values(values []*doc.Value) {
	for _, value := range values {
		w.declaration("", value.Decl, value.Doc)
	}
}

func (w *packageWriter) functions(prefix string, functions []*doc.Func) {
	for _, f := range functions {
		if w.declaration(prefix+f.Name+"\n\n", f.Decl, f.Doc) {
			w.examples(f.Examples)
		}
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

// declaration writes a declaration unless it is deprecated, and reports whether it did.
func (w *packageWriter) declaration(heading string, decl ast.Decl, text string) bool {
	if strings.Contains(text, "Deprecated: ") {
		return false
	}
	w.out.WriteString(heading + "```go\n")
	if err := format.Node(&w.out, w.positions, decl); err != nil {
		w.t.Fatal(err)
	}
	w.out.WriteString("\n```\n\n")
	w.prose(text)
	return true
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
