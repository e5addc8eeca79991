package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"writ/actors/apps/stored"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
)

func TestEntities(t *testing.T) { virtual.Test(t, testEntities) }

func testEntities(t *testing.T) {
	const token = "-0123456789abcdef0123456789abcdef"
	n := startNode(t, withTokens(t, `{"own`+token+`": {"tenant": "acme"}, "other`+token+`": {"tenant": "globex"}}`))
	call := towards("--addr", n.Addresses().GRPC, "--kind", "account", "--token", "own"+token)
	wants := func(line string, status int, has string) string {
		t.Helper()
		r := call(t, strings.Split(line, " ")...)
		if r.status != status || !strings.Contains(r.out+r.err, has) || strings.Contains(r.out, "\x1b") {
			t.Fatalf("%s: %v\nwant exit %d with %q", line, r, status, has)
		}
		return r.out + r.err
	}
	lastWord := func(text string) string { return text[strings.LastIndexByte(text, ' ')+1:] }
	cursor := lastWord(wants("entities watch --once", 0, "--cursor"))
	for _, id := range []string{"a10", "a9", "b\x1b[2J\nx"} {
		wants(`submit --key k --command writ.account.v1.Deposit --json {"amount_minor":5,"currency":"EUR"} --id `+id, 0, "")
	}
	wants("entities count --prefix a", 0, "2\n")
	next := lastWord(wants("entities list --limit 1", 0, "a9"))
	wants("entities list --states --page-token "+next, 0, "2 listed")
	for flags, want := range map[string]int{"--states": 3, "--token other" + token: 0} {
		var page stored.Page
		if err := json.Unmarshal([]byte(call(t, strings.Fields("entities list --json "+flags)...).out), &page); err != nil || len(page.Entities) != want {
			t.Errorf("%s: %+v, %v", flags, page, err)
		}
	}
	t.Log(wants("entities show --id a9", 0, "writ.account.v1.Deposit"))
	wants("entities show --id a9 --json --token other"+token, 0, `"version": 0`)
	wants("entities watch --once --cursor "+cursor, 0, "a10\t1\t{")
	wants("entities watch --once --token other"+token+" --cursor "+cursor, exitcode.Refused, "another stream")
	wants("entities list --kind acount --json", exitcode.Refused, `"reason": "INVALID"`)
	wants("entities count --value ", exitcode.Usage, "is empty")
	wants("entities list --index status", exitcode.Refused, "entity.Index")
}
