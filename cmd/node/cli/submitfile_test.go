package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/internal/tools/bulk"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func lineOf(id, key string) string {
	return fmt.Sprintf(`{"kind":"account","id":%q,"key":"%s","command":{"@type":"type.googleapis.com/writ.account.v1.Deposit","amount_minor":1,"currency":"EUR"}}`, id, key)
}

// balance is that of an account, in minor units.
func balance(t *testing.T, addr, id string) string {
	t.Helper()
	var read struct {
		State struct {
			Amount string `json:"amount_minor"`
		} `json:"state"`
	}
	r := call(t, "read", "--addr", addr, "--kind", "account", "--id", id, "--json")
	if err := json.Unmarshal([]byte(r.out), &read); err != nil {
		t.Fatalf("%v: %v", err, r)
	}
	return read.State.Amount
}

// resultsIn reads what --results has written.
func resultsIn(t *testing.T, path string) (all []bulk.LineResult) {
	t.Helper()
	text, err := os.ReadFile(path)
	noError(t, err)
	for line := range strings.Lines(string(text)) {
		var r bulk.LineResult
		if err := json.Unmarshal([]byte(line), &r); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		all = append(all, r)
	}
	return all
}

// TestCommandFiles sends files as people write them.
func TestCommandFiles(t *testing.T) {
	t.Parallel()
	addr := startNode(t, nil).Addresses().GRPC
	call(t, "submit", issuedNow(), "--addr", addr, "--check", "--file", "testdata/commands/wages.jsonl").says(t, 0, "24 commands checked", "nothing was sent")
	if got := balance(t, addr, "mill-0"); got != "0" {
		t.Errorf("a check has moved %s", got)
	}
	for _, tt := range []struct {
		file     string
		status   int
		says     []string
		balances map[string]string
	}{
		{"kind-typo.jsonl", exitcode.Refused, []string{`line 1: kind "Account" is not registered; registered: account`, "nothing was sent"}, map[string]string{"paula": "0"}},
		{"kind-mended.jsonl", 0, []string{"executed 2"}, map[string]string{"paula": "650", "quinn": "250"}},
		{"rejected.jsonl", exitcode.Rejected, []string{
			"executed 1, replayed 0, rejected 2, failed 1", `line 2, account/silas, key "k1": rejected: CURRENCY_MALFORMED`, `line 3, account/tilda, key "k1": rejected: AMOUNT_NOT_POSITIVE`,
			"a fixed line needs a new key", `line 4, account/tilda, key "k2": HELD: not sent, because line 3 of the same entity was not executed`,
		}, map[string]string{"rosa": "100", "tilda": "0"}},
		{"rejected.jsonl", exitcode.Rejected, []string{"executed 0, replayed 1, rejected 2, failed 1", "(replayed: decided "}, nil},
		{"points.jsonl", exitcode.Refused, []string{"line 1: ", `not "2.000"`, "line 2: ", `not "31.00"`, "line 3: ", `not "7,25"`, "line 4: ", `not "1.5e3"`}, map[string]string{"ursel": "0"}},
		{"no-time.jsonl", 0, []string{"executed 2"}, map[string]string{"viktor": "200"}},
		{"times.jsonl", exitcode.Refused, []string{"line 1: ", "line 2: ", "line 3: ", "line 4: ", "write it as 2026-01-05T10:00:00Z"}, map[string]string{"wanda": "0"}},
		{"key-twice.jsonl", exitcode.Refused, []string{"line 3: it has the key of line 1, for the same entity and command"}, map[string]string{"xaver": "0", "yola": "0"}},
		{"names.jsonl", exitcode.Refused, []string{"lines 2 and 3: the id begins or ends with white space", "warning: line 5: ", "Unicode normalization form"}, map[string]string{"zeno": "0"}},
		{"numbers-for-names.jsonl", exitcode.Refused, []string{`line 1: "id" must be text: write "2077"`, `line 2: "key" must be text: write "17"`}, nil},
		{"list.json", 0, []string{"executed 2"}, map[string]string{"bodo": "200"}},
		{"commas.jsonl", 0, []string{"executed 2"}, map[string]string{"clara": "200"}},
		{"utf16.jsonl", 0, []string{"executed 1"}, map[string]string{"dörte": "100"}},
		{"sheet.csv", exitcode.Refused, []string{"lines 1 and 2: no JSON object begins here; a line looks like this: {"}, nil},
		{"wages.jsonl", 0, []string{"executed 24, replayed 0, rejected 0"}, map[string]string{"landlady": "2400"}}, // paid out of what comes in
		{"empty.jsonl", 0, []string{"the file contains no commands"}, nil},
	} {
		t.Run(tt.file, func(t *testing.T) {
			path := filepath.Join("testdata", "commands", tt.file)
			call(t, "submit", issuedNow(), "--addr", addr, "--file", path).says(t, tt.status, tt.says...)
			for id, want := range tt.balances {
				eventually(t, func() bool { return balance(t, addr, id) == want })
			}
		})
	}
	t.Run("results of a file that is refused", func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "results")
		r := call(t, "submit", issuedNow(), "--addr", addr, "--results", path, "--json", "--file", "testdata/commands/key-twice.jsonl")
		var sum bulk.Summary
		if err := json.Unmarshal([]byte(r.out), &sum); err != nil || sum.Failed != 3 || sum.Refused != 1 || sum.Held != 2 || r.status != exitcode.Refused {
			t.Errorf("%v: %v", err, r)
		}
		var reasons []string
		for _, l := range resultsIn(t, path) {
			reasons = append(reasons, fmt.Sprintf("%d %s %s %s", l.Line, l.Key, l.Executed, l.Reason))
		}
		if want := []string{"1 7.1E+15 no HELD", "2 7.1E+15 no HELD", "3 7.1E+15 no INVALID"}; !slices.Equal(reasons, want) {
			t.Errorf("%q, want %q", reasons, want)
		}
	})
	t.Run("results over the commands", func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "commands")
		noError(t, os.WriteFile(path, []byte(lineOf("a", "1")), 0o600))
		call(t, "submit", issuedNow(), "--addr", addr, "--results", path, "--file", path).says(t, exitcode.Failed, "this is the input file")
		if text, err := os.ReadFile(path); err != nil || string(text) != lineOf("a", "1") {
			t.Errorf("the commands are %q, %v", text, err)
		}
	})
}

func TestFileNeverPaysTwice(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		addr := startNode(t, func(cfg *node.Config) { cfg.Window, cfg.RetryHorizon = 4*time.Second, time.Second }).Addresses().GRPC
		writ, file, first := towards("--addr", addr), filepath.Join(t.TempDir(), "wages"), issuedNow()
		noError(t, os.WriteFile(file, []byte(lineOf("alice", "may")), 0o600))
		for _, flag := range []string{"--check", "--keep-going"} {
			res := writ(t, "submit", "--file", file, flag)
			res.says(t, exitcode.Refused, "first sent", "--issued-at", "nothing was sent")
			if strings.Contains(res.String(), time.Now().UTC().Format(time.DateOnly)) {
				t.Errorf("the refusal suggests the present time: %v", res)
			}
		}
		writ(t, "submit", "--file", file, first).says(t, 0, "executed 1")
		writ(t, "submit", "--file", file, first).says(t, 0, "replayed 1")
		eventually(t, func() bool { return strings.Contains(writ(t, "submit", "--file", file, first).err, "EXPIRED") })
		writ(t, "submit", "--entity", "account/alice\u200b", "--key", "k", "--command", "Deposit", "--data", "{}").says(t, exitcode.Usage, "invisible")
		writ(t, "entities", "send", "--kind", "account", "--command", "Deposit").says(t, exitcode.Usage, "--name is missing")
		if got := balance(t, addr, "alice"); got != "1" {
			t.Errorf("the balance is %s", got)
		}
	})
}

// stubborn is a kind whose command "wait" says that it has begun, and does not return
// before end.
func stubborn(begun chan<- struct{}, end <-chan struct{}) entity.Definer {
	k := entity.NewKind[*testingv1.Sum]("stubborn")
	entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, a *testingv1.Act) (*testingv1.Sum, error) {
		switch a.GetWhat() {
		case "wait":
			select {
			case begun <- struct{}{}:
			default: // a retry on another activation
			}
			<-end
		case "reject":
			return nil, c.Reject(entity.FailedPrecondition, "NO", "not today")
		}
		s.Orders++
		return s, nil
	})
	return k
}

func actLine(id, key, what string) string {
	return fmt.Sprintf(`{"kind":"stubborn","id":%q,"key":%q,"command":{"@type":"type.googleapis.com/writ.testing.v1.Act","what":%q}}`, id, key, what)
}

// startStubborn runs a cluster with that kind, whose handlers end before its node does.
func startStubborn(t *testing.T) (addr string, begun <-chan struct{}) {
	t.Helper()
	began, end := make(chan struct{}, 1), make(chan struct{})
	n := startNode(t, func(cfg *node.Config) { cfg.Kinds = append(ownKinds(), stubborn(began, end)) })
	t.Cleanup(func() { close(end) })
	return n.Addresses().GRPC, began
}

// TestLinesThatWait covers what is sent behind a line that was not executed.
func TestLinesThatWait(t *testing.T) { virtual.Test(t, testLinesThatWait) }

func testLinesThatWait(t *testing.T) {
	addr, _ := startStubborn(t)
	dir := t.TempDir()
	file, results := filepath.Join(dir, "commands"), filepath.Join(dir, "results")
	send := func(text []string, more ...string) (r result, became []string) {
		t.Helper()
		noError(t, os.WriteFile(file, []byte(strings.Join(text, "\n")), 0o600))
		r = call(t, append([]string{"submit", issuedNow(), "--addr", addr, "--file", file, "--results", results, "--json"}, more...)...)
		for _, l := range resultsIn(t, results) {
			became = append(became, fmt.Sprintf("%d %s %s", l.Line, l.Executed, l.Reason))
		}
		return r, became
	}

	// The timeout that ends line 1 also applies to the lines that must be executed.
	r, became := send([]string{actLine("a", "1", "wait"), actLine("b", "1", ""), actLine("a", "2", ""), actLine("b", "2", "")}, "--timeout", "8s")
	if want := []string{"1 unknown OUTCOME_UNKNOWN", "2 yes ", "3 no HELD", "4 yes "}; !slices.Equal(became, want) || r.status != exitcode.Unknown {
		t.Errorf("behind a line without an outcome: %q, want %q: %v", became, want, r)
	}
	rejected := []string{actLine("c", "1", "reject"), actLine("c", "2", "")}
	r, became = send(rejected)
	if want := []string{"1 no NO", "2 no HELD"}; !slices.Equal(became, want) || r.status != exitcode.Rejected {
		t.Errorf("behind a rejection: %q, want %q: %v", became, want, r)
	}
	r, became = send(rejected, "--keep-going")
	if want := []string{"1 no NO", "2 yes "}; !slices.Equal(became, want) || r.status != exitcode.Rejected {
		t.Errorf("behind a rejection, as asked: %q, want %q: %v", became, want, r)
	}
	r, became = send([]string{actLine("d", "1", ""), actLine("d", "2", ""), actLine("d", "3", "")}, "--from", "3")
	if want := []string{"1 no NO", "2 yes ", "3 yes "}; !slices.Equal(became, want) || r.status != 0 {
		t.Errorf("from line 3 on, behind the results that there are: %q, want %q: %v", became, want, r)
	}
}

// TestPipe covers commands that come one by one: each is sent when it is there.
func TestPipe(t *testing.T) {
	t.Parallel()
	addr, begun := startStubborn(t)
	for name, tt := range map[string]struct {
		last   string // what is written behind two good lines; "": the run is interrupted
		status int
		became []string // of all lines
		goOn   int
	}{
		"ends":                                {"\n", 0, []string{"1 yes", "2 yes"}, 0},
		"wrong line":                          {"{}\n" + actLine("a", "3", "") + "\n", exitcode.Refused, []string{"1 yes", "2 yes", "3 no"}, 3},
		"key twice":                           {actLine("a", "2", "") + "\n", exitcode.Refused, []string{"1 yes", "2 yes", "3 no"}, 3},
		"interrupted":                         {"", exitcode.NotExecuted, []string{"1 yes", "2 yes"}, 2},
		"interrupted while a command is sent": {actLine("a", "3", "wait") + "\n", exitcode.Unknown, []string{"1 yes", "2 yes", "3 unknown"}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			pipe, results := filepath.Join(dir, "pipe"), filepath.Join(dir, "results")
			noError(t, exec.CommandContext(t.Context(), "mkfifo", pipe).Run())
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			var out bytes.Buffer
			ended := make(chan error, 1)
			go func() {
				ended <- run(ctx, []string{"submit", issuedNow(), "--addr", addr, "--file", pipe, "--results", results, "--json"}, ownKinds(), streams{&out, io.Discard})
			}()
			in, err := os.OpenFile(pipe, os.O_WRONLY, 0)
			noError(t, err)
			defer func() { _ = in.Close() }()
			lines := func() int {
				text, _ := os.ReadFile(results) // it may not be there yet
				return bytes.Count(text, []byte("\n"))
			}
			id := strings.ReplaceAll(name, " ", "-")
			write := func(text string) {
				if _, err := io.WriteString(in, strings.ReplaceAll(text, `"id":"a"`, fmt.Sprintf(`"id":%q`, id))); err != nil {
					t.Fatal(err)
				}
			}
			for i := range 2 {
				write(actLine("a", fmt.Sprint(i+1), "") + "\n")
				eventually(t, func() bool { return lines() == i+1 })
			}
			write(tt.last)
			switch {
			case tt.last == "":
				interrupt()
			case strings.Contains(tt.last, "wait"):
				<-begun
				interrupt()
			default:
				_ = in.Close()
			}
			err = <-ended
			var sum bulk.Summary
			if bad := json.Unmarshal(out.Bytes(), &sum); bad != nil || exitcode.Of(err) != tt.status || sum.GoOnFrom != tt.goOn {
				t.Errorf("status %d, %+v, %v; want status %d, on from line %d", exitcode.Of(err), sum, bad, tt.status, tt.goOn)
			}
			var became []string
			for _, l := range resultsIn(t, results) {
				if l.Line > 0 {
					became = append(became, fmt.Sprintf("%d %s", l.Line, l.Executed))
				}
			}
			if !slices.Equal(became, tt.became) {
				t.Errorf("%q, want %q", became, tt.became)
			}
		})
	}
}
