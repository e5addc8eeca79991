package credential_test

import (
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"writ/base/credential"
	"writ/test/helpers/certs"
)

func TestFollowKeepsTheLastGoodContent(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(name, content string) {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	old, next := certs.NewAuthority(), certs.NewAuthority()
	first, second := old.Issue("client", time.Hour), next.Issue("client", time.Hour)
	write("ca", old.Cert)
	write("cert", first.Cert)
	write("key", first.Key)
	var log strings.Builder
	get, err := credential.FollowTLS("ca", "cert", "key", slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	want := func(warnings int, own certs.Pair, roots ...certs.Pair) {
		t.Helper()
		got := get()
		if !got.RootCAs.Equal(certs.Trusting(roots...).RootCAs) || !got.Certificates[0].Leaf.Equal(own.TLS.Leaf) {
			t.Error("the configuration has other certificates")
		}
		if get().RootCAs != got.RootCAs {
			t.Error("an unchanged file was parsed again")
		}
		if strings.Count(log.String(), "\n") != warnings {
			t.Errorf("want %d warnings:\n%s", warnings, &log)
		}
	}
	want(0, first, old)
	write("ca", next.Cert+old.Cert[:100])
	want(1, first, old)
	write("cert", second.Cert)
	write("ca", "\ufeff"+strings.ReplaceAll(next.Cert+old.Cert, "\n", "\r\n"))
	want(2, first, old, next)
	write("key", second.Key)
	if err := os.Remove("ca"); err != nil {
		t.Fatal(err)
	}
	want(3, second, old, next)
	write("ca", next.Cert)
	want(3, second, next)
}
