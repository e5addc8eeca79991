package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/test/helpers/virtual"
)

func TestBackupSubcommands(t *testing.T) { virtual.Test(t, testBackupSubcommands) }

func testBackupSubcommands(t *testing.T) {
	n := startNode(t, withTokens(t, `{"user": {"tenant": "default"}, "viewer": {"tenant": "default", "may": ["view"]}, "job": {"tenant": "default", "may": ["backup"]}}`))
	dir := t.TempDir()
	words := strings.NewReplacer("DIR", dir, "PLACE", filepath.Join(dir, "my backups"), "NODE", n.Addresses().GRPC)
	want := func(line string, status int, text string) result {
		t.Helper()
		args := strings.Fields(line)
		for i := range args {
			args[i] = words.Replace(args[i])
		}
		got := call(t, args...)
		if got.status != status || !strings.Contains(got.out+got.err, text) {
			t.Fatalf("%s: want exit %d and %q, got %v", line, status, text, got)
		}
		return got
	}
	write := func(path string, content []byte) {
		t.Helper()
		noError(t, os.WriteFile(path, content, 0o600))
	}
	const (
		create  = "backup create --addr NODE --to PLACE --token "
		sealed  = create + "job --key-file DIR/public "
		verify  = "backup verify --from PLACE --scratch DIR --key-file DIR/secret "
		deposit = `submit --addr NODE --token user --kind account --id alice --command writ.account.v1.Deposit --json {"amount_minor":5,"currency":"EUR"} --key `
	)
	write(filepath.Join(dir, "public"), []byte(want("backup key DIR/secret", 0, "age1").out))
	want("backup key DIR/secret", 1, "exists")
	want(create+"job", 2, "needs a key")
	want(sealed+"--unencrypted", 2, "either")
	want(create+"user --unencrypted", 1, "token")
	want(create+"viewer --unencrypted", 1, "token")
	want(create+"job --key-file=", 2, "empty")
	want(sealed+"--share 0", 2, "1 to 100")
	want("backup create --addr NODE --unencrypted --to s3:/bucket", 1, "s3://BUCKET")
	want("backup run --addr NODE --to PLACE --schedule nightly", 2, "is not a valid schedule")
	want("backup list --from PLACE", 1, "no backup")

	want(deposit+"1", 0, "")
	want(sealed, 0, "4 of 4 shards copied")
	want(deposit+"2", 0, "")
	want(create+"job --unencrypted", 1, "are encrypted")
	want(sealed+"--json", 0, `"copied": 0`)
	want("backup prune --from PLACE --keep 1 --dry-run", 0, "would remove 2")
	want("backup prune --from PLACE --keep 1", 0, "removed 2")
	want("backup list --from PLACE", 0, "encrypted")
	want(verify+"--json", 0, `"keys": 2`)
	want(verify+"--at 14:30", 2, "zone")
	want(verify+"--at 1999-01-01T00:00:00Z", 1, "nothing is kept")
	want("backup verify --from PLACE --key-file DIR/public", 1, "secret key")
	want("backup create --unencrypted --to PLACE --addr "+startNode(t, nil).Addresses().GRPC, 1, "a directory of its own")

	files, _ := filepath.Glob(words.Replace("PLACE/*/*"))
	for _, path := range files {
		content, err := os.ReadFile(path)
		if err != nil || !strings.HasSuffix(path, ".json") && !bytes.HasPrefix(content, []byte("age-encryption.org")) {
			t.Fatalf("%s is not encrypted: %v", path, err)
		}
		content[len(content)/2] ^= 1
		write(path, content)
		want(verify, 1, filepath.Base(path)+": it is damaged")
		content[len(content)/2] ^= 1
		write(path, content)
	}
	write(files[0], nil)
	want("backup list --from PLACE", 1, filepath.Base(files[0]))
	want(sealed+"--keep 1", 0, "copied again")
	want("backup list --from PLACE --json", 0, `"copied": 4`)
	want(verify, 0, "is intact")
	if left, _ := filepath.Glob(filepath.Join(dir, "writ-verify-*")); len(left) > 0 {
		t.Errorf("plain data is left in %v", left)
	}
}
