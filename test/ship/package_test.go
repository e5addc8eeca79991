package ship_test

import (
	"cmp"
	"debug/buildinfo"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"

	"writ/internal/tools/process"
)

func TestPackage(t *testing.T) {
	t.Parallel()
	need(t, "dpkg-deb")
	sh := newShell(t)
	sh.env = append(sh.env, "SOURCE_DATE_EPOCH=1700000000")
	sh.run(t, `umask 077; "$TREE/scripts/package" "$PROGRAM" "with space" v1.0.0-rc.1; mv "with space"/* .`)
	sh.run(t, `tar -xf *.tar.gz; writ_*/writ version; ls writ_*/proto/writ/v1`, "formats", "entity.proto")
	sh.run(t, `dpkg --compare-versions "$(dpkg-deb -f *.deb Version)" lt 1.0.0; dpkg-deb -c *.deb | grep usr/bin/writ`, "-rwxr-xr-x root/root")
	sh.run(t, `dpkg-deb -R *.deb root; sh -n root/DEBIAN/postinst; sh -n root/DEBIAN/prerm
		for unit in writ writ-backup; do
			sed -E "s,=(/usr/bin/writ|/var/lib|/etc),=$HERE/root\1," root/usr/lib/systemd/system/$unit.service >$unit.service
		done`)

	t.Run("the same input gives the same bytes", func(t *testing.T) {
		sh.run(t, `mkdir again; cd again; "$TREE/scripts/package" "$PROGRAM" . v1.0.0-rc.1; for file in *; do cmp $file ../$file; done`)
	})
	t.Run("every module is listed with its licence and hash", func(t *testing.T) {
		var bom struct {
			Components []struct {
				Name, Version string
				Licenses      []struct{ License struct{ ID string } }
				Hashes        []struct{ Content string }
			}
		}
		check(t, json.Unmarshal([]byte(sh.run(t, `cat *.cdx.json`)), &bom))
		build, err := buildinfo.ReadFile(program)
		check(t, err)
		modules := append([]*debug.Module{{Path: "stdlib", Version: strings.TrimPrefix(strings.Fields(build.GoVersion)[0], "go")}}, build.Deps...)
		if len(bom.Components) != len(modules) {
			t.Fatalf("it lists %d of %d modules", len(bom.Components), len(modules))
		}
		notices := sh.run(t, `cmp writ_*/THIRD_PARTY_NOTICES root/usr/share/doc/writ/THIRD_PARTY_NOTICES; cat writ_*/THIRD_PARTY_NOTICES`,
			"Mozilla Public License", ": NOTICE")
		for i, m := range modules {
			m, c := cmp.Or(m.Replace, m), bom.Components[i]
			sum, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(m.Sum, "h1:"))
			check(t, err)
			if c.Name != m.Path || c.Version != m.Version || len(c.Licenses) == 0 || i > 0 && c.Hashes[0].Content != hex.EncodeToString(sum) ||
				!strings.Contains(notices, m.Path+" "+m.Version+": ") {
				t.Errorf("%v is listed as %v, or is not among the notices", m, c)
			}
		}
	})
	t.Run("systemd accepts the unit", func(t *testing.T) {
		need(t, "systemd-analyze")
		// Of a misspelt key it only warns.
		if out := sh.run(t, `systemd-analyze verify "$HERE/writ.service" "$HERE/writ-backup.service"`); regexp.MustCompile(`writ(-backup)?\.service`).MatchString(out) {
			t.Error(out)
		}
	})
	t.Run("the manual has no dead links", func(t *testing.T) {
		if out := sh.run(t, `cd root/usr/share/doc/writ; for page in $(find . -name '*.md'); do
			for target in $(grep -oE '\]\([A-Za-z0-9_-]*[./][A-Za-z0-9_./-]*[# )]' $page | tr -d ']()#'); do
				[ -e "${page%/*}/$target" ] || echo "$page links to $target"
			done
		done`); out != "" {
			t.Error(out)
		}
	})
	t.Run("the default settings work", func(t *testing.T) { runUnits(t, sh, ownAddress()) })
	t.Run("the settings for TLS work", func(t *testing.T) {
		addr := ownAddress()
		sh.run(t, `rm -r root/var/lib/writ writ-backup; cd root/etc/writ
			"$PROGRAM" security init n1=`+addr+`
			cp writ-credentials/public/ca.crt writ-credentials/cluster/gossip.key writ-credentials/nodes/n1/* .
			sed -i -E "s,^#(WRIT_(TLS_[A-Z]+|CA|GOSSIP_KEY_FILE))=,\1=$HERE/root," writ.env backup.env`)
		sh.env = append(sh.env, "WRIT_CA="+sh.run(t, `echo "$HERE/root/etc/writ/ca.crt"`))
		runUnits(t, sh, addr)
	})
}

// runUnits runs the command lines of both units with their settings, on addr instead of 127.0.0.1.
func runUnits(t *testing.T, sh *shell, addr string) {
	t.Helper()
	unit := func(key string) string { return sh.run(t, "sed -n s/^"+key+"=//p writ.service") }
	start := func(settings, command string) *process.Process { // like systemd, with no other variables
		variables := regexp.MustCompile(`(?m)^\w+=.*`).FindAllString(settings, -1)
		return serve(t, slices.Concat([]string{"env", "-i"}, variables, strings.Fields(command))...)
	}
	settings := unit("Environment") + "\n" + sh.run(t, "sed s/127.0.0.1/"+addr+"/ "+unit("EnvironmentFile"))
	sh.run(t, `"$PROGRAM" serve --help`, regexp.MustCompile(`WRIT_\w+`).FindAllString(settings, -1)...)
	node := start(settings, unit("ExecStart"))
	sh.run(t, `"$PROGRAM" cluster init --wait 60s --addr `+addr+":7400", "formed cluster")
	sh.run(t, `"$PROGRAM" health --wait 60s --http `+addr+":7401")
	check(t, node.Signal(syscall.SIGHUP)) // a reload
	sh.run(t, deposit+" --addr "+addr+":7400", "executed")

	sh.run(t, `rm -f backup.key; "$PROGRAM" backup key backup.key >backup.pub`)
	settings = sh.run(t, `sed "s/127.0.0.1/`+addr+`/; s,=/var/lib,=$HERE,; s,=/etc/writ/backup.pub,=$HERE/backup.pub," root/etc/writ/backup.env`)
	sh.run(t, `"$PROGRAM" backup run --help`, regexp.MustCompile(`WRIT_\w+`).FindAllString(strings.ReplaceAll(settings, "TOKEN_FILE", "TOKEN"), -1)...)
	options := regexp.MustCompile(`(?m)^BACKUP_OPTIONS=(.*)`).FindStringSubmatch(settings)[1]
	start(settings, strings.Replace(sh.run(t, "sed -n s/^ExecStart=//p writ-backup.service"), "$BACKUP_OPTIONS", options, 1))
	sh.run(t, awaitFile("writ-backup/*/backup.json")+`; "$PROGRAM" backup verify --from writ-backup --key-file backup.key`, "intact")
}
