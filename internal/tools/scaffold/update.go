package scaffold

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"writ/base/system"
	"writ/sdk"
)

// backupDir holds a project's former copies of the library. Compilers and test runners skip a hidden directory.
const backupDir = ".writ-backup"

// Update is a validated replacement of a project's copy of the library, and of its manual.
type Update struct {
	// Dir is the directory of the copy.
	Dir      string `json:"dir"`
	Language string `json:"language"`
	// From is the version of the old copy, or "" if it names none.
	From string `json:"from"`
	To   string `json:"to"`
	// Backup is where [Update.Apply] has moved the old copy. It stays empty if that was up to date.
	Backup string `json:"backup,omitempty"`
	// Written lists what else [Update.Apply] has written: the manual, and AGENTS.md if that was missing.
	Written []string `json:"written,omitempty"`

	project           string
	old, next, manual tree
}

// PlanUpdate prepares the update of the project in dir, without writing anything. For Go, the parameter "writ" is
// the directory of a clone or a git URL, with the same default as in [Plan].
func PlanUpdate(ctx context.Context, dir, writ string) (*Update, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	language, err := languageOf(dir)
	if err != nil {
		return nil, err
	}
	library := libraries()[language]
	u := &Update{Dir: filepath.Join(dir, library.dir), Language: language, project: dir, old: tree{}}
	if target, err := os.Readlink(u.Dir); err == nil {
		return nil, fmt.Errorf("%s is a link, not a copy: update %s instead", u.Dir, target)
	}
	if _, err := os.Lstat(filepath.Join(u.Dir, ".git")); err == nil {
		return nil, fmt.Errorf("%s is a clone or a submodule, not a copy: update it with git", u.Dir)
	}
	if err := u.old.add(os.DirFS(u.Dir), ".", "", strings.NewReplacer()); err != nil {
		return nil, fmt.Errorf("%s: %w", u.Dir, err)
	}
	if err := u.readReplacement(ctx, library, writ); err != nil {
		return nil, err
	}
	u.From = library.version(u.old)
	u.To = library.version(u.next)
	if IsOlder(u.To, u.From) {
		return nil, fmt.Errorf("the project has the newer version %s, so %s would be a downgrade: use Writ %[1]s or later", u.From, u.To)
	}
	return u, nil
}

// languageOf returns the language whose library a project contains.
func languageOf(dir string) (string, error) {
	var found []string
	for language, library := range libraries() {
		if _, err := os.Stat(filepath.Join(dir, library.dir, library.marker)); err == nil {
			found = append(found, language)
		}
	}
	switch len(found) {
	case 0:
		return "", fmt.Errorf("%s has no copy of Writ's library in writ, src/writ or %s: give the project's top directory; "+
			"if it gets Writ through go.mod or from a package, upgrade that instead", dir, copyDir)
	case 1:
		return found[0], nil
	}
	slices.Sort(found)
	return "", fmt.Errorf("%s has libraries for %s: give each project a directory of its own", dir, strings.Join(found, " and "))
}

// readReplacement reads the files that take the place of the old copy and the old manual.
func (u *Update) readReplacement(ctx context.Context, l library, writ string) (err error) {
	if l.embedded != "" {
		if writ != "" {
			return errors.New("--writ is only for Go: this project gets the library that is built into the binary")
		}
		u.next = tree{}
		u.manual, err = manualOf(nil)
		return errors.Join(err, u.next.add(sdk.Sources, l.embedded, "", strings.NewReplacer()))
	}
	from, err := findSource(ctx, writ)
	if err != nil && writ != "" {
		return err
	}
	if from.files == nil {
		return errors.New("say where to copy Writ's source from: give --writ with the directory of a clone, or a git URL")
	}
	if module := moduleLine.FindStringSubmatch(u.old["go.mod"]); module != nil && module[1] != from.module {
		return fmt.Errorf("the project imports Writ as %s, but that source is the module %s: give another --writ", module[1], from.module)
	}
	if u.manual, err = manualOf(from.files); err != nil {
		return err
	}
	u.next, err = goLibrary(from.files)
	return err
}

// Apply replaces the copy and the manual.
func (u *Update) Apply() error {
	if err := u.replaceLibrary(); err != nil {
		return err
	}
	replaced, err := replaceManual(u.project, u.manual)
	if err != nil {
		return fmt.Errorf("the library is up to date, but the manual in %s is not: %w", manualDir, err)
	}
	if replaced {
		u.Written = append(u.Written, manualDir)
	}
	added, err := addAgentsFile(u.project, u.Language)
	if added {
		u.Written = append(u.Written, agentsFile)
	}
	return err
}

// replaceLibrary writes the new copy aside first, so that a full disk leaves the project as it was.
func (u *Update) replaceLibrary() error {
	if maps.Equal(u.old, u.next) {
		return nil
	}
	backups := filepath.Join(u.project, backupDir)
	if err := (tree{".gitignore": "*\n"}).write(backups); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(backups, cmp.Or(u.From, "unversioned")+"-")
	if err != nil {
		return err
	}
	staged := filepath.Join(dir, "new")
	if err := u.next.write(staged); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	backup := filepath.Join(dir, "writ")
	if err := system.Rename(u.Dir, backup); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	if err := system.Rename(staged, u.Dir); err != nil {
		return errors.Join(err, system.Rename(backup, u.Dir))
	}
	u.Backup = backup
	return nil
}
