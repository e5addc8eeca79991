package ship_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// hosted makes a bare repository with today's source under the tag $TAG. Git reaches it as git@git.invalid:team/writ.git,
// through a stand-in for ssh. Go starts with an empty cache, so that none keeps the tag.
func hosted(t *testing.T) *shell {
	t.Helper()
	need(t, "git", "npm", "python3")
	sh := newShell(t)
	check(t, os.WriteFile(filepath.Join(sh.dir, "ssh"), []byte(`#!/usr/bin/env bash
[ "$1" = git@git.invalid ] && cd "$(dirname "$0")/host" && eval "${2/ \'\// \'}"
`), 0o755))
	proxy := sh.run(t, `echo "file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)"`)
	sh.run(t, `[ ! -e "$(go env GOENV)" ] || cp "$(go env GOENV)" goenv`)
	sh.env = append(sh.env, "TAG=v"+sh.run(t, `"$TREE/scripts/version"`), "GIT_CONFIG_GLOBAL="+sh.dir+"/gitconfig",
		"GIT_SSH_COMMAND="+sh.dir+"/ssh", "GIT_SSH_VARIANT=simple", "GIT_ALLOW_PROTOCOL=file:ssh:https",
		"GOENV="+sh.dir+"/goenv", "GOMODCACHE="+sh.dir+"/modules", "GOPROXY="+proxy, "GOFLAGS=-modcacherw -buildvcs=false -trimpath")
	sh.run(t, `git config --global user.name test; git config --global user.email test@example.com
		mkdir writ; git -C "$TREE" ls-files -z | tar -C "$TREE" -c --null -T - | tar -x -C writ
		cd writ; git init -q; git add -A; git -c gc.auto=0 commit -qm source; git tag $TAG; git clone -q --bare . ../host/team/writ.git`)
	return sh
}

// recipe returns the manual's commands for the repository of hosted, given their first word.
func recipe(t *testing.T, program string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(root, "docs/operate/install.md"))
	check(t, err)
	_, section, _ := strings.Cut(string(page), "## From a git repository\n")
	block := regexp.MustCompile("```text\n(" + program + " [^`]*git.example.com[^`]*)```").FindStringSubmatch(section)
	if block == nil {
		t.Fatalf("the manual has no commands for %s", program)
	}
	return strings.ReplaceAll(block[1], "git.example.com", "git.invalid")
}

func TestProjectInstallsFromGit(t *testing.T) {
	sh := hosted(t)
	t.Run("python", func(t *testing.T) {
		sh.run(t, "mkdir python; cd python; python3 -m venv .venv; . .venv/bin/activate\n"+recipe(t, "pip")+
			`python -c 'import writ; print(writ.App, writ.__file__)'`, "site-packages/writ/")
	})
	t.Run("typescript", func(t *testing.T) {
		sh.run(t, `mkdir typescript; cd typescript; echo '{"type": "module"}' >package.json; export npm_config_audit=false`+"\n"+recipe(t, "npm")+
			`echo 'import { App } from "writ"; new App("a.v1")' >main.ts; tsc --strict --module nodenext main.ts
			node main.js; node -e 'new (require("writ").App)("a.v1")'`)
	})
	// This comes before the next recipe, whose settings it must not need.
	t.Run("new", func(t *testing.T) {
		sh.run(t, `writ() { "$PROGRAM" "$@"; }`+"\n"+recipe(t, "writ")+
			`cd shop; [ ! -e third_party ]; tail -n 3 go.mod; grep "^git.invalid/team/writ.git $TAG h1:" go.sum
			go mod vendor; GOMODCACHE=$HERE/none GOPROXY=off go list -deps -test ./... tool >/dev/null`, "//\tgo env -w GOPRIVATE")
		sh.run(t, `"$PROGRAM" new latest --writ ssh://git@git.invalid/team/writ.git; grep "^replace writ => git.invalid/team/writ.git $TAG$" latest/go.mod`)
	})
	// The program imports a package that needs no other module, or all would be compiled again.
	t.Run("go", func(t *testing.T) {
		sh.run(t, `mkdir go; cd go; export GOMODCACHE=$PWD/.modules; go mod init example.com/a
			echo 'package main; import "writ/connectors"; func main() { println(connectors.Escape("a b", "")) }' >main.go`+"\n"+recipe(t, "go")+
			`go run .
			# The manual warns of these two.
			go mod verify || true; go get writ@v0.99.0; go list -m -f '{{.Replace.Version}}' writ | grep -x $TAG`, "a%20b", "missing ziphash", "upgraded writ")
	})
}
