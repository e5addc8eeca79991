package cli

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/nodetest"
	appv1 "writ/proto/writ/app/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// withoutCurrency returns a manifest whose messages lack the field currency, and whose kind lacks Told. The
// field discount_minor is no longer optional.
func withoutCurrency(t *testing.T, app worker.App) string {
	t.Helper()
	line, err := app.Manifest()
	noError(t, err)
	m, files := new(appv1.Manifest), new(descriptorpb.FileDescriptorSet)
	noError(t, protojson.Unmarshal(line, m))
	noError(t, proto.Unmarshal(m.GetDescriptors(), files))
	for _, file := range files.GetFile() {
		for _, message := range file.GetMessageType() {
			message.Field = slices.DeleteFunc(message.GetField(), func(f *descriptorpb.FieldDescriptorProto) bool { return f.GetName() == "currency" })
			for _, f := range message.GetField() {
				if f.GetName() == "discount_minor" {
					f.Proto3Optional, f.OneofIndex = nil, nil
					message.OneofDecl = slices.DeleteFunc(message.GetOneofDecl(), func(o *descriptorpb.OneofDescriptorProto) bool { return o.GetName() == "_discount_minor" })
				}
			}
		}
	}
	m.Kinds[0].Commands = slices.DeleteFunc(m.GetKinds()[0].GetCommands(), func(c *appv1.Command) bool { return strings.Contains(c.String(), ".Told") })
	m.Descriptors, err = proto.Marshal(files)
	noError(t, err)
	line, err = protojson.Marshal(m)
	noError(t, err)
	return manifestFile(t, string(line))
}

// Retries and tools see what an earlier version has stored, after a rollback and after the app is removed.
func TestDataOutlivesItsSchema(t *testing.T) { virtual.Test(t, testDataOutlivesItsSchema) }

func testDataOutlivesItsSchema(t *testing.T) {
	c, dir := nodetest.Start(t, 1, account.Kinds, withAPI), t.TempDir()
	writ := towards("--addr", c.Addresses("n1").GRPC)
	k := entity.Name[*testingv1.Order]("purse").Kind()
	entity.Handle(k, func(_ *entity.Context, s, cmd *testingv1.Order) (*testingv1.Order, error) {
		s.AmountMinor, s.Currency = s.GetAmountMinor()+cmd.GetAmountMinor(), cmd.GetCurrency()
		return s, nil
	})
	entity.Handle(k, func(_ *entity.Context, _ *testingv1.Order, cmd *testingv1.Told) (*testingv1.Told, error) {
		return cmd, nil
	})
	app := worker.App{Name: "purses", Kinds: []entity.Definer{k}}
	stop := runWorker(t, c.Addresses("n1").HTTP, app)
	expectOutput(t, writ(t, "deploy", "--file", manifestFileOf(t, app), "--wait", "1m"), 0, "is at version")

	submit := func(id, key, command, data string) result {
		return writ(t, "submit", "--kind", "purse", "--id", id, "--key", key, "--command", command, "--data", data)
	}
	post := func(key, command, data string) string {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+c.Addresses("n1").HTTP+"/v1/purse/a/"+command, strings.NewReader(data))
		noError(t, err)
		req.Header.Set("Idempotency-Key", key)
		res, err := http.DefaultClient.Do(req)
		noError(t, err)
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		noError(t, err)
		return fmt.Sprint(res.StatusCode, " ", string(body))
	}
	file := func(name, text string) string {
		noError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	const euros = `{"amount_minor":5,"currency":"EUR"}`
	expectOutput(t, submit("a", "k", "Order", euros), 0, "executed")
	expectOutput(t, submit("a", "k", "Told", `{"text":"hi"}`), 0, "executed")
	expectOutput(t, submit("b", "k", "Order", `{"amount_minor":1}`), 0, "executed")
	expectOutput(t, submit("b", "zero", "Order", `{"discount_minor":0}`), 0, "executed")
	stop()

	retry := func(when string) {
		t.Helper()
		for _, row := range [][4]string{
			{"k", "Order", euros, `200 {"executed":"yes","replayed":true,"reply":{"amount_minor":"5"`},
			{"k", "Order", `{"amount_minor":5,"former_name":"EUR"}`, `200 {"executed":"yes","replayed":true,"not_compared":true`},
			{"k", "Told", `{"text":"hi"}`, `200 {"executed":"yes","replayed":true,"reply":{"text":"hi"}`},
			{"k", "Order", `{"amount_minor":6,"currency":"EUR"}`, "which took effect"},
			{"k", "Order", `{"amount_minor":5}`, "which took effect"},
			{"new", "Order", `{"amount_minor":5,"former_name":"EUR"}`, `"executed":"no"`},
			{"new", "Order", euros, `"executed":"no"`},
			{"new", "Told", `{}`, "404"},
		} {
			if got := post(row[0], row[1], row[2]); !strings.Contains(got, row[3]) {
				t.Errorf("%s, over HTTP: %v: %s", when, row, got)
			}
		}
		order := &testingv1.Order{AmountMinor: 5, Currency: "EUR"}
		if out, err := c.Client().Submit(t.Context(), "purse", "a", "k", order, client.SubmitOptions{}); err != nil || !out.Replayed {
			t.Errorf("%s, over gRPC: %v, %v", when, out, err)
		}
		expectOutput(t, submit("a", "k", "writ.testing.v1.Told", `{"text":"hi"}`), 0, "replayed")
		expectOutput(t, submit("a", "k", "writ.testing.v1.Order", `{"former_name":"EUR"}`), 0, "replayed", "not compared")
		expectOutput(t, submit("a", "new", "writ.testing.v1.Order", `{"former_name":"EUR"}`), 4, "former_name")
		const line = `{"kind":"purse","id":"a","key":"%s","command":{"@type":"writ.testing.v1.Order","former_name":"EUR"}}`
		expectOutput(t, writ(t, "submit", issuedNow(), "--file", file("again", fmt.Sprintf(line, "k"))), 0, "replayed 1", "1 replay could not be compared")
		expectOutput(t, writ(t, "submit", issuedNow(), "--file", file("new", fmt.Sprintf(line, "new"))), 4, "nothing was sent")
	}
	expectOutput(t, writ(t, "deploy", "--file", withoutCurrency(t, app), "--min-workers", "0", "--wait", "1m"), 0, "is at version")
	retry("after a rollback")
	expectOutput(t, submit("b", "zero", "Order", `{"discount_minor":0}`), 0, "replayed")
	expectOutput(t, submit("a", "k", "Told", `{"text":"hi"}`), 0, "replayed")

	expectOutput(t, writ(t, "read", "--kind", "purse", "--id", "a"), 0, `"currency": "EUR"`)
	exported := writ(t, "export", "--kind", "purse")
	expectOutput(t, exported, 0, `"currency":"EUR"`)
	if strings.Count(exported.out, "currency") != 1 {
		t.Errorf("the removed field appears where it is not set: %v", exported)
	}
	expectOutput(t, writ(t, "export", "--tenant", "acme", "--allow-empty"), 0, "exported 0 states")
	expectOutput(t, writ(t, "export", "--tenant", "acme"), 1, `tenant "acme" has no entities`)
	expectOutput(t, writ(t, "entities", "repair", "--kind", "purse", "--id", "a", "--state-file", file("state", "\ufeff"+`{"amount_minor":5}`)), 0,
		"- state {\"currency\":\"EUR\"}\n+ state {}\n  this clears currency\n")

	expectOutput(t, writ(t, "apps", "remove", "purses", "--yes"), 0, "")
	retry("after the app's removal")
	expectOutput(t, writ(t, "export"), 1, "incomplete: kind purse was removed")
	expectOutput(t, writ(t, "tenants", "remove", "default"), 0, "tenant default keeps 2 entities that cannot be deleted: 2 of kind purse")
	expectOutput(t, writ(t, "tenants", "remove", "default", "--yes"), 1, "keeps 2 entities")
	archive := filepath.Join(dir, "backups")
	expectOutput(t, writ(t, "backup", "create", "--unencrypted", "--to", archive, "--share", "100"), 0, "")
	expectOutput(t, call(t, "export", "--from", archive), 0, `"currency":"EUR"`)
}
