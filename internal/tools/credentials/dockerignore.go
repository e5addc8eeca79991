package credentials

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// HideFromDocker keeps dir out of the build contexts that contain it, so that "COPY . ." puts no secret into an
// image. Unlike git, Docker reads only the ignore file at the top of a context. It returns the files to which it has
// added a line.
func HideFromDocker(dir string) (changed []string, err error) {
	dir, err = filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	current, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	for _, context := range parentsInProject(dir, current) {
		if !isBuildContext(context) {
			continue
		}
		relative, err := filepath.Rel(context, dir)
		if err != nil {
			return changed, err
		}
		file := filepath.Join(context, ".dockerignore")
		added, err := ignore(file, filepath.ToSlash(relative))
		if err != nil {
			return changed, err
		}
		if added {
			changed = append(changed, file)
		}
	}
	return changed, nil
}

// parentsInProject returns the parents of dir up to the top of its git repository. Outside a repository, they end at
// the current directory, or else at the first parent.
func parentsInProject(dir, current string) []string {
	var parents []string
	for parent := filepath.Dir(dir); parent != dir; dir, parent = parent, filepath.Dir(parent) {
		parents = append(parents, parent)
	}
	top := slices.IndexFunc(parents, func(parent string) bool {
		_, err := os.Lstat(filepath.Join(parent, ".git"))
		return err == nil
	})
	if top < 0 {
		top = max(0, slices.Index(parents, current))
	}
	return parents[:min(top+1, len(parents))]
}

func isBuildContext(dir string) bool {
	entries, _ := os.ReadDir(dir) // Docker cannot send a directory that its user cannot read
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		return e.Name() == ".dockerignore" || strings.Contains(e.Name(), "Dockerfile")
	})
}

// patternSyntax matches the characters that have a meaning in an ignore file.
var patternSyntax = regexp.MustCompile(`^[#!]|[*?[\]\\]`)

// ignore appends a path to an ignore file, unless the file has it and no later exception could undo that.
func ignore(file, path string) (added bool, err error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	pattern := patternSyntax.ReplaceAllString(path, `\$0`)
	for _, line := range slices.Backward(strings.Split(string(text), "\n")) {
		line = strings.Trim(line, "\ufeff\r\t /")
		if line == pattern || line == "**/"+filepath.Base(pattern) {
			return false, nil
		}
		if strings.HasPrefix(line, "!") {
			break
		}
	}
	if len(text) > 0 && text[len(text)-1] != '\n' {
		text = append(text, '\n')
	}
	return true, os.WriteFile(file, append(text, pattern+"\n"...), 0o644)
}
