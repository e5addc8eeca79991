//go:build unix

package mirror

import (
	"cmp"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/base/testutil"
	"writ/internal/tools/process"
	"writ/test/helpers/secured"
	"writ/test/servers"
)

func TestTheMirrorAndAWatchFollowTheirTokenFile(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts PostgreSQL")
	}
	t.Parallel()
	w := &world{T: t, db: servers.RestartablePostgres(t), credentials: secured.New(t, secured.Options{})}
	w.credentials.Expect("reason=UNAUTHENTICATED")
	cluster := w.credentials.Start(t, 1, account.Kinds)
	w.at = cluster.Addresses("n1")
	dir := t.TempDir()
	issue := func(n int) {
		token := "the-readers-token" + strconv.Itoa(n)
		cluster.AddToken(token, secured.Entry{Tenant: secured.Tenant, May: []secured.Role{secured.Read}})
		w.must(os.WriteFile(filepath.Join(dir, "new"), []byte(token), 0o600))
		w.must(os.Rename(filepath.Join(dir, "new"), filepath.Join(dir, "token")))
	}
	var mirrorProcess *process.Process
	start := func(args ...string) (output func() string) {
		env := []string{
			childVariable + "=1", "WRIT_MIRROR_URL=" + w.db.URL, "WRIT_ADDR=" + w.at.GRPC,
			"WRIT_CA=" + w.credentials.CA(), "WRIT_TOKEN_FILE=" + filepath.Join(dir, "token"),
		}
		log := filepath.Join(dir, args[0])
		p, err := process.Start(process.Command{Args: append([]string{os.Args[0]}, args...), Env: env, Log: log})
		w.must(err)
		t.Cleanup(p.Kill)
		mirrorProcess = cmp.Or(mirrorProcess, p)
		return func() string { return process.Tail(log, 100) }
	}
	issue(0)
	mirror, watch := start("mirror", "--kind", "account"), start("entities", "watch", "--kind", "account", "--existing")
	for n := range 3 {
		id := "saver" + strconv.Itoa(n)
		w.must(w.send(secured.Tenant, "account/"+id+"/Deposit", "k", `{"amount_minor": 1, "currency": "EUR"}`))
		w.await(strconv.Itoa(n+1), "SELECT count(*) FROM mirror.account")
		testutil.WaitUntil(t, "the watch prints "+id, func() bool { return strings.Contains(watch(), id) })
		issue(n + 1)
		cluster.RemoveTokens("the-readers-token" + strconv.Itoa(n))
	}
	if strings.Contains(mirror(), "trying again") {
		t.Errorf("the mirror has failed:\n%s", mirror())
	}

	// With a token of another tenant, the mirror must not replace its rows.
	w.credentials.Expect("reason=DENIED")
	cluster.AddToken("the-readers-token3", secured.Entry{Tenant: "globex", May: []secured.Role{secured.Read}})
	if mirrorProcess.Wait().Success() || !strings.Contains(mirror(), `now acts for the tenant "globex"`) {
		t.Errorf("the mirror has ended with:\n%s", mirror())
	}
	w.await("3", "SELECT count(*) FROM mirror.account")
}
