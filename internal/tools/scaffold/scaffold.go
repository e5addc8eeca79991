package scaffold

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"writ/base/textutil"
)

//go:embed all:_project
var template embed.FS

var (
	// projectName matches the names that are valid for Go, for Compose and for container images.
	projectName = regexp.MustCompile(`^[a-z][a-z0-9]*([-_][a-z0-9]+)*$`)
	modulePath  = regexp.MustCompile(`^[a-z0-9][a-z0-9-]*(\.[a-z0-9-]+)+(/[\w~-]+(\.[\w~-]+)*)*$`)
)

// Project is a validated project that is ready to be written.
type Project struct {
	Dir    string   `json:"dir"`
	Module string   `json:"module"`
	Files  []string `json:"files"`
	// Tidy says that "go mod tidy" must fetch Writ before the project builds.
	Tidy bool `json:"needs_tidy"`
	// Setup lists the commands after which Go can fetch Writ from its git repository.
	Setup []string `json:"setup,omitempty"`

	texts      tree
	writ       tree // the content of copyDir, or nil
	manual     tree
	repository *repository // may be nil
}

// Plan validates the arguments and prepares a project without writing anything. The project is named after
// its directory, dir. The parameter "module" is the project's Go module path. The parameter "writ" says where
// to get Writ's source: the directory of a clone, a git URL, or a module as PATH@VERSION. If either of these two
// is empty, a default is used.
func Plan(ctx context.Context, dir, module, writ string) (*Project, error) {
	p, name, err := newProject(dir)
	if err != nil {
		return nil, err
	}
	p.Module = cmp.Or(module, "example.com/"+name)
	if !modulePath.MatchString(p.Module) {
		return nil, fmt.Errorf("--module %q: write it as example.com/team/%s", module, name)
	}
	from, err := findSource(ctx, writ)
	if err != nil {
		return nil, err
	}
	p.Tidy, p.repository = from.sums == "" || from.repository != nil, from.repository
	if p.repository != nil {
		p.Setup = p.repository.setup()
	}
	if from.replacement == ownCopy {
		if p.writ, err = goLibrary(from.files); err != nil {
			return nil, err
		}
	}
	if p.manual, err = manualOf(from.files); err != nil {
		return nil, err
	}
	p.texts = tree{"go.mod": from.goMod(p.Module), "go.sum": from.sums, agentsFile: agentsText("go")}
	const protoImport = `"writ/schema/` // it does not depend on the module's path
	fill := strings.NewReplacer(append(readmeWords(textutil.NativeShell()),
		"example.com/PROJECT", p.Module, "PROJECT", name, protoImport, protoImport, `"`+ownModule()+"/", `"`+from.module+"/")...)
	err = p.texts.add(template, "_project", "", fill)
	p.Files = p.texts.names()
	return p, err
}

// newProject checks that a project can be written into dir, and returns the project and its name.
func newProject(dir string) (*Project, string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, "", err
	}
	name := filepath.Base(dir)
	if !projectName.MatchString(name) || len(name) > 63 {
		return nil, "", fmt.Errorf("name %q: it also names an image, so use up to 63 lowercase letters and digits, with - or _ between them, and begin with a letter", name)
	}
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, "", err
	}
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != ".git" }) {
		return nil, "", fmt.Errorf("%s is not empty: choose another name", dir)
	}
	return &Project{Dir: dir}, name, nil
}

// Write writes the files.
func (p *Project) Write() error {
	err := errors.Join(p.texts.write(p.Dir), p.writ.write(filepath.Join(p.Dir, copyDir)), p.manual.write(filepath.Join(p.Dir, manualDir)))
	if err != nil {
		return fmt.Errorf("%w; the project is not complete: empty its directory before you try again", err)
	}
	return nil
}

// RunTidy runs "go mod tidy" in the project, which must have been written, and sends the output to the given
// writer. It must run before the user replaces the project's .proto file. After that, the two steps would
// depend on each other: "go mod tidy" needs the generated code, and generating code for the new file needs
// "go mod tidy".
func (p *Project) RunTidy(ctx context.Context, log io.Writer) error {
	tidy := exec.CommandContext(ctx, "go", "mod", "tidy")
	tidy.Dir, tidy.Stdout, tidy.Stderr = p.Dir, log, log
	if p.repository != nil {
		env, err := p.repository.environment(ctx)
		if err != nil {
			return err
		}
		tidy.Env = append(tidy.Environ(), env...)
	}
	err := tidy.Run()
	p.Tidy = err != nil
	return err
}
