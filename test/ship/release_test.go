package ship_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"
)

// tagged makes the repository "writ", with today's source under the tag $TAG. Go and git
// reach nothing but directories: git.invalid is $HERE/host, and $CACHE has all other modules.
func tagged(t *testing.T) *shell {
	t.Helper()
	need(t, "git", "zip", "perl")
	sh := newShell(t)
	nowhere := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(nowhere.Close)
	sh.run(t, `go mod download -C "$TREE"`)
	cache := "file://" + sh.run(t, "go env GOMODCACHE") + "/cache/download"
	sh.env = append(sh.env, "TAG=v"+sh.run(t, `"$TREE/scripts/version"`), "CACHE="+cache, "GOPROXY="+cache, "GOSUMDB=off",
		"GOFLAGS=-modcacherw -buildvcs=false", "HTTPS_PROXY="+nowhere.URL, "GIT_ALLOW_PROTOCOL=file:https", "GIT_CONFIG_GLOBAL="+sh.dir+"/gitconfig")
	sh.run(t, `git config --global user.name test; git config --global user.email test@example.com
		git config --global "url.file://$HERE/host/.insteadOf" https://git.invalid/
		mkdir writ; git -C "$TREE" ls-files -z | tar -C "$TREE" -c --null -T - | tar -x -C writ
		cd writ; git init -q; git add -A; git commit -qm source; git tag $TAG; git tag v1.999.0
		echo 'not in the tag' >>connectors/names.go`)
	return sh
}

// use fetches Writ into an empty cache, runs a program on it, and gives Writ's checksums. The
// program imports a package that needs no other module, or all would be compiled again.
func use(t *testing.T, sh *shell, module, get string) string {
	t.Helper()
	dir := t.TempDir()
	check(t, os.WriteFile(dir+"/main.go", fmt.Appendf(nil, `package main; import "%s/connectors"; func main() { println(connectors.Escape("a b", "")) }`, module), 0o644))
	sh.run(t, fmt.Sprintf("cd %q; export GOMODCACHE=%q; go mod init example.com/shop; %s; go run .", dir, t.TempDir(), get), "a%20b")
	return sh.run(t, fmt.Sprintf("grep '\\.invalid/' %q/go.sum", dir))
}

func TestModules(t *testing.T) {
	t.Parallel()
	sh := tagged(t)
	sh.run(t, `! writ/scripts/release v1.999.0`, "calls itself")
	sh.run(t, `! writ/scripts/release v1.998.0`, "there is no tag")
	sh.run(t, `! writ/scripts/release-module writ/x $TAG`, "with a dot")
	sh.run(t, `[ ! -e writ/dist ]; git clone -q --bare writ host/writ.git
		writ/scripts/goproxy writ $TAG writ.invalid/writ writ/dist/goproxy
		writ/scripts/release-module git.invalid/Team/writ.git $TAG
		git init -q --bare host/Team/writ.git; git -C writ/dist/$TAG/module push -q https://git.invalid/Team/writ.git $TAG`)
	const (
		git       = "export GOPRIVATE=git.invalid; "
		directory = "export GOPROXY=file://$HERE/writ/dist/goproxy,$CACHE; "
		replace   = "go mod edit -require writ@v0.0.0 -replace writ=%s@$TAG; go mod tidy"
		dotted    = "git.invalid/Team/writ.git"
		get       = "go get " + dotted + "@%s; go mod tidy"
	)
	use(t, sh, "writ", git+fmt.Sprintf(replace, "git.invalid/writ.git"))
	use(t, sh, "writ", directory+fmt.Sprintf(replace, "writ.invalid/writ"))
	if a, b := use(t, sh, dotted, git+fmt.Sprintf(get, "$TAG")), use(t, sh, dotted, directory+fmt.Sprintf(get, "latest")); a != b {
		t.Errorf("one version has two checksums:\n%s\n%s", a, b)
	}
	// All imports resolve, and keys of stored data are as they were.
	sh.run(t, `cd writ/dist/$TAG/module; go list -deps -test ./... >/dev/null; cat persistence/replica/owner.go`, `= "writ/owner"`)
}

// It compiles everything twice.
func TestWholeRelease(t *testing.T) {
	if os.Getenv("WRIT_LONG") == "" {
		t.Skip("only with WRIT_LONG=1")
	}
	t.Run("tag", func(t *testing.T) {
		tagged(t).run(t, `cd writ; export REPOSITORY=writ-ship-$$; make release TAG=$TAG; cd dist/$TAG; sha256sum -c SHA256SUMS
			git clone -q ../.. "$HERE/elsewhere"; make -C "$HERE/elsewhere" release TAG=$TAG; cmp SHA256SUMS "$HERE/elsewhere/dist/$TAG/SHA256SUMS"
			if docker info >/dev/null 2>&1; then
				trap 'docker rmi $REPOSITORY:${TAG#v}' EXIT
				[ "$(docker run --rm $REPOSITORY:${TAG#v} version)" = "$(./writ version)" ]
			fi`, "writ: OK", ".tar.gz: OK", ".whl: OK", ".tgz: OK")
	})
	t.Run("compose", func(t *testing.T) {
		if exec.Command("docker", "info").Run() != nil {
			t.Skip("no Docker engine answers")
		}
		newShell(t).run(t, `name=writ-ship-$$; "$PROGRAM" new $name --writ "$TREE"; cd $name
			compose=$(docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)
			at=`+ownAddress()+`; sed -i s/127.0.0.1/$at/g docker-compose.yml
			sh build.sh
			trap '$compose down --volumes --rmi local' EXIT; $compose up -d --build
			"$PROGRAM" health --wait 90s --http $at:7401
			"$PROGRAM" deploy --addr $at:7400 -- dist/worker
			eval "$(grep '^curl.*Offer' README.md | sed s/localhost/$at/) --fail --retry 30 --retry-delay 1 --retry-all-errors"
			$compose kill n1; WRIT_ADDR=$at:7400,$at:7410 go run ./book hamlet alice k`, "99 seats")
	})
	t.Run("install", func(t *testing.T) {
		// Tidying needs the modules of the libraries' tests, which are in no cache.
		tagged(t).run(t, `writ/scripts/release-module git.invalid/writ $TAG
			export GOPROXY=file://$HERE/writ/dist/goproxy,$CACHE GOMODCACHE=$HERE/modules GOBIN=$HERE/bin GOFLAGS="$GOFLAGS -trimpath"
			go install git.invalid/writ/cmd/writ@$TAG
			bin/writ new shop; cd shop; go mod tidy -e; go generate; go test -vet=off ./...; go run . version`, "example.com/shop/kinds", "formats")
	})
}
