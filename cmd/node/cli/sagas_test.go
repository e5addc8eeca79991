package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/model"
	"writ/cmd/node/node"
	"writ/internal/tools/exitcode"
	"writ/internal/tools/explain"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/helpers/sagashop"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// shopVendor is the receiver of the sink "vendor". It knows a call by its key, such as "charge/ID".
type shopVendor struct {
	url string
	// statuses holds the status for a key. With 202, the reply cannot be read.
	statuses sync.Map
	// books holds the field "text" of each call that took effect, which one with status 504 does too.
	books sync.Map
}

func (v *shopVendor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body struct{ Text string }
	_ = json.NewDecoder(r.Body).Decode(&body) // a probe has no body
	key, status := strings.TrimSuffix(r.Header.Get("Idempotency-Key"), "@"+secured.Tenant), http.StatusOK
	if set, ok := v.statuses.Load(key); ok {
		status = set.(int)
	}
	if status/100 != 4 {
		v.books.Store(key, body.Text)
	}
	w.Header().Set("Retry-After", "10") // no attempt is under way when an operator gives a call up
	w.WriteHeader(status)
	if status == http.StatusAccepted {
		fmt.Fprint(w, "<html>")
	}
	fmt.Fprintf(w, `{"text": "receipt-%s"}`, key)
}

// sagaRig operates a cluster that calls a shopVendor.
type sagaRig struct {
	t      *testing.T
	nodes  operated
	vendor *shopVendor
	cli    caller
}

func newSagaRig(t *testing.T, size int, kinds func() []entity.Definer, changes ...func(*node.Config)) *sagaRig {
	t.Helper()
	r := &sagaRig{t: t, vendor: &shopVendor{}}
	server := virtual.NewServer(r.vendor)
	t.Cleanup(server.Close)
	r.vendor.url = server.URL
	secureIfSeveral(t, size)
	r.start(size, kinds, changes...)
	r.defineVendor("", `"unknown": "park"`)
	return r
}

func (r *sagaRig) start(size int, kinds func() []entity.Definer, changes ...func(*node.Config)) {
	r.nodes = operate(r.t, size, kinds, append(changes, twoShards, withAPI)...)
	r.cli = towards("--addr", r.nodes.Addresses("n1").GRPC)
}

func (r *sagaRig) file(text string) string {
	path := filepath.Join(r.t.TempDir(), "file")
	noError(r.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (r *sagaRig) defineVendor(options, settings string) {
	r.t.Helper()
	sinks := fmt.Sprintf(`{"vendor": {%s "http": {"url": %q, %s}}}`, options, r.vendor.url, settings)
	r.writ(0, "sinks set --yes -f "+r.file(credentialsOf(r.t).Sinks(r.t, sinks)))
}

func (r *sagaRig) writ(status int, line string, texts ...string) string {
	r.t.Helper()
	res := r.cli(r.t, strings.Fields(line)...)
	res.says(r.t, status, texts...)
	return res.out
}

// await repeats a subcommand until it prints all the texts, and returns that output. Its limit is in virtual time.
func (r *sagaRig) await(line string, texts ...string) string {
	r.t.Helper()
	for pause := 10 * time.Millisecond; ; pause += pause / 2 {
		res := r.cli(r.t, strings.Fields(line)...)
		if !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(res.out+res.err, text) }) {
			return res.out
		} else if pause > 5*time.Minute {
			r.t.Fatalf("%s: nothing says %q: %v", line, texts, res)
		}
		<-time.After(pause)
	}
}

func (r *sagaRig) send(to, command, data string) {
	r.t.Helper()
	r.cli(r.t, "submit", "--entity", to, "--key", command+data, "--command", command, "--data", cmp.Or(data, "{}")).says(r.t, 0)
}

// place begins the saga of order/ID with the key ID and stock/ID, and waits for a text in its timeline.
func (r *sagaRig) place(id, what, until string) {
	r.t.Helper()
	r.cli(r.t, "submit", "--entity", "order/"+id, "--key", id, "--command", "Act", "--timeout", "3s", "--data", fmt.Sprintf(`{"what": %q, "to_id": %q}`, what, id))
	r.reaches(id, until)
}

func (r *sagaRig) reaches(id, text string) {
	r.t.Helper()
	r.await("sagas show --entity order/"+id, text)
}

// undone waits until an order is undone, and checks that by the stock and by the vendor's books.
func (r *sagaRig) undone(id string) {
	r.t.Helper()
	r.reaches(id, "was undone")
	_, charged := r.vendor.books.Load("charge/" + id)
	if receipt, refunded := r.vendor.books.Load("refund/" + id); charged != refunded || refunded && receipt != "receipt-charge/"+id {
		r.t.Errorf("order %s: charged: %t, refunded: %v", id, charged, receipt)
	}
	var stock struct{ State struct{ Code int } }
	if res := r.cli(r.t, "read", "--json", "--entity", "stock/"+id); json.Unmarshal([]byte(res.out), &stock) != nil || stock.State.Code != 0 {
		r.t.Errorf("order %s still has its stock: %v", id, res)
	}
}

func (r *sagaRig) cancel(id string) {
	r.t.Helper()
	r.writ(0, "sagas cancel --yes --entity order/"+id, "cancelled 1 saga")
}

const forApproval = "is waiting at step ship"

func TestListAndShowSagas(t *testing.T) { virtual.Test(t, testListAndShowSagas) }

func testListAndShowSagas(t *testing.T) {
	r := newSagaRig(t, 3, sagashop.Kinds)
	r.vendor.statuses.Store("charge/slow", http.StatusTooManyRequests)
	for _, id := range []string{"a", "b", "c"} {
		r.place(id, "", forApproval)
	}
	r.place("slow", "patient", "429")
	r.send("order/a", "Touch", "")
	r.reaches("a", "was completed")

	r.writ(0, "sagas list", "order/slow", "the answer of vendor to writ.testing.v1.Order", "a signal to step ship")
	for filter, want := range map[string]int{
		"": 3, "--state all": 4, "--state completed,running": 2, "--step ship": 2, "--key b": 1, "--command Act": 3, "--command Touch": 0, "--tenant other": 0, "--kind stock": 0, "--limit 2": 2,
	} {
		if got := r.writ(0, "sagas list --json "+filter); strings.Count(got, "\n") != want {
			t.Errorf("%q must select %d sagas:\n%s", filter, want, got)
		}
	}
	r.writ(0, "sagas count --json", `"state":"waiting","step":"ship","count":2`)
	r.writ(2, "sagas list --state parked", "there is no state")
	r.writ(2, "sagas cancel --yes --saga 0123", "needs --entity")
	r.writ(2, "sagas cancel --yes", "say which sagas to cancel")
	r.writ(1, "sagas cancel --yes --entity order/a", "no open saga matches")
	r.await("explain --entity order/slow --key slow", "is running at step pay", "Withdraw to stock/slow (call 1): done", `Reply: {"amount_minor":"450"}`,
		"Undo: writ.account.v1.Deposit to stock/slow: planned", "vendor/slow (call 2): open since", "429", "Its deadline is", "1 event waits downstream")
	r.await("explain --entity order/a --key a", "got writ.testing.v1.Touch", "Irreversible: ", "Undo: handler refund: unneeded", "everything that it caused has been applied")
	r.writ(0, "explain --entity order/b", forApproval)
	r.writ(0, "sagas show --entity order/slow --payloads", `"currency":"EUR"`)
	if got := r.writ(0, "sagas show --json --entity order/slow") + r.writ(0, "timers list"); strings.Contains(got, "EUR") || strings.Contains(got, "writ.saga/") {
		t.Errorf("a request or a saga's timer is shown:\n%s", got)
	}

	r.writ(1, "sagas cancel --step ship", "add --yes to change 2 sagas")
	r.writ(0, "sagas cancel --step ship --dry-run --yes", "nothing was changed")
	r.writ(0, "sagas cancel --step ship --yes", "cancelled 2 sagas")
	r.undone("b")
	r.undone("c")
	r.cancel("slow")
	r.vendor.statuses.Clear()
	r.undone("slow")
	r.writ(0, "explain --entity order/slow --key slow", "began a saga, which was undone: SAGA_CANCELLED")
}

func TestSagasArePaged(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := &sagaRig{t: t, cli: towards("--addr", operate(t, 1, sagashop.Kinds, func(cfg *node.Config) { cfg.Shards = 1 }).Addresses("n1").GRPC)}
		r.writ(0, "lanes pause --destination stock --yes")
		var lines strings.Builder
		for i := range 1100 {
			fmt.Fprintf(&lines, `{"kind": "order", "id": "%d", "key": "%d", "command": {"@type": "writ.testing.v1.Act", "to_id": "tea"}}`+"\n", i%4, i)
		}
		r.writ(0, "submit "+issuedNow()+" --file "+r.file(lines.String()))
		if got := r.cli(t, "sagas", "list", "--json", "--limit", "0").out; strings.Count(got, "\n") != 1100 {
			t.Errorf("%d of 1100 sagas are listed", strings.Count(got, "\n"))
		}
		r.writ(0, "explain --entity order/3 --key 1099", "behind many other events", "paused", "1 event waits downstream")

		// An open saga is found behind more ended ones than one read passes over.
		r.writ(0, "sagas abandon --all --yes", "abandoned 1100 sagas")
		r.writ(0, "explain --entity order/3 --key 3", "was abandoned", "waits at position 1 in its lane to stock/tea")
		r.place("last", "", "is running")
		r.writ(0, "sagas count --json", `"count":1,`)
		r.writ(0, "sagas count --json --state abandoned", `"count":1100,`)
	})
}

func TestExplainShowsARequestedSaga(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newSagaRig(t, 1, func() []entity.Definer {
			const gifts, orders entity.Name[*testingv1.Act] = "gift", "order"
			k := gifts.Kind()
			give := entity.NewCommand[*testingv1.Touch, *testingv1.Act](gifts).Saga(k, 0)
			done := entity.NewStep[*testingv1.Act](give, "done")
			give.Start(func(_ *entity.Context, s *testingv1.Act, _ *testingv1.Touch) (*entity.Next, error) {
				return give.Reply(s, entity.NewCommand[*testingv1.Act, *testingv1.Act](orders).Request("o", &testingv1.Act{ToId: "o"}).Irreversible().Then(done)), nil
			})
			done.Handle(func(_ *entity.Context, s, _ *testingv1.Act) (*entity.Next, error) { return give.Finish(s), nil })
			return append(sagashop.Kinds(), k)
		})
		r.send("gift/g", "Touch", "")
		r.reaches("o", forApproval)
		r.writ(0, "explain --entity gift/g --key Touch", "is running at step start", "requested by gift/g) "+forApproval)
		r.send("order/o", "Touch", "")
		r.await("explain --entity gift/g --key Touch", "of order/o (writ.testing.v1.Act) was completed")
	})
}

func TestSagaWithAnOverdueAnswerIsStuck(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newSagaRig(t, 1, sagashop.Kinds)
		r.vendor.statuses.Store("charge/undelivered", http.StatusTooManyRequests)
		r.place("undelivered", "", "429")
		r.place("o", "", forApproval)
		r.writ(0, "lanes pause --destination order --yes")
		r.place("in-time", "", "on the way back")
		r.cancel("o")
		r.await("sagas show --entity order/o", "is undoing", "on the way back")
		<-time.After(11 * time.Minute)
		r.writ(0, "cluster status", "1 saga of kind order stuck")
		r.writ(0, "sagas show --state stuck", "of order/o ", "its answer is overdue", "paused")
		r.writ(0, "lanes resume --destination order --yes")
		r.undone("o")
	})
}

func TestSagaPastItsDeadlineIsListed(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newSagaRig(t, 1, sagashop.Kinds)
		r.defineVendor("", `"key_window": "24h"`)
		r.vendor.statuses.Store("charge/o", http.StatusGatewayTimeout)
		r.place("o", "hasty", "504")
		if got := r.writ(0, "sagas list"); strings.Contains(got, "past_deadline") {
			t.Errorf("the deadline has not passed yet:\n%s", got)
		}
		r.await("cluster status", "1 saga of kind order past the deadline")
		r.writ(0, "sagas list --state running", "past_deadline")
		awaitText(t, func() string {
			_, text := fetch(t, http.MethodGet, "http://"+r.nodes.Addresses("n1").HTTP+"/metrics")
			return text
		}, `writ_sagas_overdue{kind="order"} 1`, `code="sagas_overdue"`)
		r.vendor.statuses.Delete("charge/o")
		r.undone("o")
	})
}

func TestRepairStuckSagas(t *testing.T) { virtual.Test(t, testRepairStuckSagas) }

func testRepairStuckSagas(t *testing.T) {
	r := newSagaRig(t, 1, sagashop.Kinds)
	r.place("buggy", "buggy", "The latest error")
	for _, id := range []string{"retried", "skipped", "by-hand"} {
		r.place(id, "patient", forApproval)
		r.send("stock/"+id, "Act", `{"what":"closed"}`)
		r.writ(1, "sagas skip --yes --entity order/"+id, "no undo to skip")
		r.cancel(id)
		r.reaches(id, "an undo was rejected")
	}
	r.await("cluster status", "sagas of kind order stuck")
	awaitText(t, func() string {
		_, text := fetch(t, http.MethodGet, "http://"+r.nodes.Addresses("n1").HTTP+"/metrics")
		return text
	}, `writ_sagas_open{kind="order",state="stuck"} `, `writ_sagas_oldest_age_seconds{kind="order",state="stuck"}`, `code="sagas_stuck"`)
	r.writ(0, "sagas show --entity order/retried", "CLOSED: the warehouse takes no returns", "writ sagas retry --tenant default --entity order/retried --saga ")
	r.writ(1, "sagas cancel --yes --entity order/retried", "cancelling it changes nothing")
	r.writ(0, "sagas cancel --yes --step start --state stuck", "no saga matches")
	r.send("stock/retried", "Act", "")
	r.writ(0, "sagas retry --yes --entity order/retried")
	r.undone("retried")
	r.writ(0, "sagas skip --yes --entity order/skipped")
	r.await("explain --entity order/skipped --key skipped", "REPLY_ABANDONED")
	r.writ(0, "sagas show --state abandoned", "): skipped", "correct them by hand")
	r.send("stock/by-hand", "Act", "")
	r.send("stock/by-hand", "Deposit", "")
	r.writ(0, "sagas settle --happened --yes --entity order/by-hand")
	r.undone("by-hand")

	r.vendor.statuses.Store("charge/garbled", http.StatusAccepted)
	r.place("garbled", "", "its reply cannot be read")
	r.cancel("garbled")
	r.writ(0, "sagas show --entity order/garbled", `Reply: "<html>`)
	r.writ(1, "sagas settle --yes --entity order/garbled --failed", "has taken effect")
	r.writ(1, "sagas settle --yes --entity order/garbled --happened", "supply a writ.testing.v1.Told")
	r.writ(0, `sagas settle --yes --entity order/garbled --happened --reply {"text":"receipt-charge/garbled"}`)
	r.undone("garbled")

	r.send("stock/silent", "Act", `{"what":"silent"}`)
	r.place("silent", "", "the outcome of a call is unknown")
	r.cancel("silent")
	r.writ(0, `sagas settle --yes --entity order/silent --happened --reply {}`)
	r.undone("silent")

	r.place("picky", "picky", forApproval)
	r.send("order/picky", "Touch", "")
	r.reaches("picky", "refused after an irreversible request")
	r.writ(1, "sagas cancel --yes --entity order/picky", "cannot be undone")
	r.reaches("buggy", "its handler has failed too often")
	r.writ(0, "explain --entity order/buggy", "is stuck at step pay")
	r.send("order/picky", "Renew", "")
	r.send("order/buggy", "Renew", "")
	r.writ(0, "sagas retry --all --yes", "retried 2 sagas")
	r.reaches("picky", "was completed")
	r.reaches("buggy", forApproval)
	r.writ(0, "sagas abandon --yes --entity order/buggy")
	r.reaches("buggy", "Undo: handler refund: abandoned")
	eventually(t, func() bool { return !strings.Contains(r.cli(t, "cluster", "status").out, "stuck") })
}

// Each action is either refused, or gives the saga a true answer, so that it can still be undone exactly.
func TestNoOperatorActionStrandsASaga(t *testing.T) {
	const charge, lost, busy = "charge/o", http.StatusGatewayTimeout, http.StatusTooManyRequests
	unknown := func(r *sagaRig) {
		r.vendor.statuses.Store(charge, lost)
		r.place("o", "", "writ sinks settle vendor")
		r.vendor.statuses.Clear()
	}
	const happened = `sinks settle vendor charge/o --happened --reply {"text":"receipt-charge/o"}`
	for name, act := range map[string]func(*sagaRig){
		"skip a request": func(r *sagaRig) {
			r.writ(0, "lanes pause --destination stock --yes")
			r.place("o", "", "paused")
			r.writ(0, "lanes pause --entity order/o --yes")
			r.writ(0, "lanes skip --entity order/o --replay --yes")
			r.writ(0, "lanes resume --destination stock --yes")
			r.reaches("o", "REQUEST_SKIPPED")
		},
		"skip an answer": func(r *sagaRig) {
			r.writ(0, "lanes pause --destination order --yes")
			r.place("o", "", "Its answer is on the way back")
			r.writ(0, "lanes pause --entity stock/o --yes")
			r.writ(1, "lanes skip --entity stock/o --yes", "saga")
			r.writ(0, "lanes resume --destination order --yes")
		},
		"skip an undo": func(r *sagaRig) {
			r.place("o", "", forApproval)
			r.writ(0, "lanes pause --destination stock --yes")
			r.cancel("o")
			r.reaches("o", "paused")
			r.writ(0, "lanes pause --entity order/o --destination stock --yes")
			r.writ(0, "lanes skip --entity order/o --replay --yes")
			r.writ(0, "lanes resume --destination stock --yes")
			r.reaches("o", "an undo was rejected")
			r.writ(0, "sagas retry --all --yes")
		},
		"skip or settle an unknown call": func(r *sagaRig) {
			unknown(r)
			r.cancel("o")
			r.writ(1, "lanes skip --entity order/o --yes", "saga")
			r.writ(1, "sagas settle --entity order/o --failed --yes", "writ sinks settle")
			r.writ(1, "sinks settle vendor charge/o --happened", "--reply")
			r.writ(1, `sinks settle vendor charge/o --happened --reply {"text":5}`)
			r.writ(0, happened)
		},
		"settle as failed": func(r *sagaRig) {
			unknown(r)
			r.vendor.books.Clear()
			r.writ(0, "sinks settle vendor charge/o --failed")
			r.reaches("o", "REQUEST_SKIPPED")
		},
		"settle as not happened": func(r *sagaRig) {
			unknown(r)
			r.writ(0, "sinks settle vendor charge/o --not-happened")
			r.reaches("o", forApproval)
		},
		"give up a call": func(r *sagaRig) {
			r.vendor.statuses.Store(charge, busy)
			r.place("o", "", "429")
			r.writ(0, "sinks give-up vendor --all --yes")
			r.reaches("o", "REQUEST_SKIPPED")
		},
		"give up an undo": func(r *sagaRig) {
			r.vendor.statuses.Store("refund/o", busy)
			r.place("o", "", forApproval)
			r.cancel("o")
			r.reaches("o", "429")
			r.writ(0, "sinks give-up vendor --all --yes")
			r.reaches("o", "an undo was rejected")
			r.vendor.statuses.Clear()
			r.writ(0, "sagas retry --all --yes")
		},
		"discard a call": func(r *sagaRig) {
			r.defineVendor(`"discard": true,`, `"unknown": "park"`)
			r.place("o", "", "was undone")
		},
		"discard a call in doubt": func(r *sagaRig) {
			r.defineVendor("", `"key_window": "24h"`)
			r.vendor.statuses.Store(charge, lost)
			r.place("o", "", "504")
			r.defineVendor(`"discard": true,`, `"key_window": "24h"`)
			r.reaches("o", "writ sinks settle vendor")
			r.writ(0, happened)
			r.reaches("o", forApproval)
			r.defineVendor("", `"key_window": "24h"`)
		},
		"remove the sink": func(r *sagaRig) {
			r.place("o", "", forApproval)
			r.writ(0, "sinks remove vendor --yes")
			r.cancel("o")
			r.reaches("o", "is stuck")
			r.writ(1, "lanes skip --entity order/o --yes", "saga")
			r.defineVendor("", `"unknown": "park"`)
		},
		"change its timers and its key": func(r *sagaRig) {
			r.place("o", "patient", forApproval)
			var s explain.Saga
			noError(r.t, json.Unmarshal([]byte(r.writ(0, "sagas list --json")), &s))
			for _, action := range []string{"cancel", "fire"} {
				r.writ(1, "timers "+action+" --entity order/o --name writ.saga/"+s.ID, "writ sagas")
			}
			reply := " --entity order/o --name " + model.ReplyTimer(s.Command, "o")
			r.writ(1, "timers cancel"+reply)
			r.writ(0, "timers fire"+reply)
			r.await("cancel --entity order/o --key o --command Act", "REPLY_TIMEOUT")
			r.reaches("o", forApproval)
		},
		"repair, rewrite and send": func(r *sagaRig) {
			r.place("o", "", forApproval)
			var read struct{ Version json.Number }
			noError(r.t, json.Unmarshal([]byte(r.writ(0, "read --json --entity order/o")), &read))
			r.writ(1, "entities repair --entity order/o --delete --if-version "+read.Version.String(), "open saga")
			r.writ(0, `entities repair --entity order/o --state {"text":"new"} --if-version `+read.Version.String())
			r.writ(0, "entities rewrite --kind order")
			r.writ(0, `entities send --kind order --command Act --data {"to_id":"o"} --dry-run`)
			r.writ(0, "entities send --kind order --command Touch --dry-run")
			r.writ(0, "entities send --name renewal --kind order --command Renew")
			r.writ(0, "sagas count --json", `"state":"waiting","step":"ship","count":1`)
		},
		"delete a destination that owes its reply": func(r *sagaRig) {
			r.send("stock/o", "Act", `{"what":"silent"}`)
			r.place("o", "", "may still be working")
			r.writ(0, "entities repair --entity stock/o --delete --if-version 2")
			r.reaches("o", "the outcome of a call is unknown")
			r.writ(0, "sagas settle --entity order/o --failed --yes")
		},
		"split the shards": func(r *sagaRig) {
			r.writ(0, "lanes pause --destination order --yes")
			r.place("o", "patient", "on the way back")
			r.writ(0, "cluster split 0")
			r.writ(0, "cluster split 1")
			r.writ(0, "sagas count --json", `"count":1,`)
			r.writ(0, "lanes resume --destination order --yes")
			r.await("explain --entity order/o --key o", forApproval)
		},
		"remove the tenant": func(r *sagaRig) {
			r.place("o", "", forApproval)
			r.writ(1, "tenants remove default --yes", "has open sagas")
			r.writ(1, "tenants remove default --yes --drop-events", "has open sagas")
			r.writ(0, "tenants remove other --yes")
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtual.Test(t, func(t *testing.T) {
				r := newSagaRig(t, 1, sagashop.Kinds)
				act(r)
				r.cli(t, "sagas", "cancel", "--all", "--yes") // it may have ended
				r.undone("o")
				r.writ(0, "audit")
				r.writ(0, "tenants remove default --yes")
				r.writ(0, "sagas list --state all", "no saga matches")
			})
		})
	}
}

func TestReleaseSagasAfterARestore(t *testing.T) { virtual.Test(t, testReleaseSagasAfterARestore) }

func testReleaseSagasAfterARestore(t *testing.T) {
	r, archive := newSagaRig(t, 1, sagashop.Kinds), t.TempDir()
	r.defineVendor("", `"key_window": "24h"`)
	for _, id := range []string{"a", "b", "refunded"} {
		r.place(id, "", forApproval)
	}
	r.nodes.backUp(archive)
	r.cancel("refunded")
	r.undone("refunded")
	r.nodes.Kill("n1")
	dir, _ := restoreBackup(t, archive)
	r.start(1, sagashop.Kinds, on(dir))
	r.writ(0, "cluster resume", "3 sagas are held")
	r.await("cluster status", "3 sagas of kind order held after a restore")
	r.writ(1, "sagas cancel --entity order/a --yes", "it is held")
	r.writ(2, "sagas undo --yes --file "+r.file("order/a"), "line 1")
	r.writ(0, "sagas undo --yes --file "+r.file(""), "no saga matches")
	undo := "sagas undo --yes --file " + r.file(r.writ(0, "sagas list --state held --json --key refunded"))
	r.writ(0, undo, "began to undo 1 saga")
	r.undone("refunded")
	r.writ(0, undo, "left out")
	r.writ(0, "sagas continue --all --yes", "continued 2 sagas")
	r.send("order/a", "Touch", "")
	r.reaches("a", "was completed")
	r.reaches("b", forApproval)
}

func TestDeploysAreCheckedAgainstSagas(t *testing.T) {
	virtual.Test(t, testDeploysAreCheckedAgainstSagas)
}

func testDeploysAreCheckedAgainstSagas(t *testing.T) {
	r := newSagaRig(t, 1, func() []entity.Definer { return []entity.Definer{sagashop.Stock(true)} })
	deploy := func(name string, former ...string) string {
		return "deploy --min-workers 0 --file " + manifestFileOf(t, shopApp(name, former...))
	}
	r.writ(0, deploy("void"))
	r.writ(0, deploy("refund"), `warning saga writ.testing.v1.Act of kind order: step "void" is not in this version`, "No saga needs it now")
	stop := runWorker(t, r.nodes.Addresses("n1").HTTP, shopApp("refund"))
	r.place("a", "", forApproval)
	r.place("b", "", forApproval)
	const removed = `BREAKS  saga writ.testing.v1.Act of kind order: step "refund" is not in this version`
	r.writ(1, deploy("repay"), removed, "Affects 2 open sagas.", "1 breaking change, 0 warnings")
	r.writ(1, "deploy --back shop", removed)
	r.writ(1, deploy("repay", "void", "refund"), `make "refund" its first former name`)
	r.writ(1, "apps remove shop --yes", "is needed by 2 open sagas")
	r.check(sagashop.Stock(true)).says(t, 0, "0 breaking changes, 0 warnings")
	r.check(sagashop.Stock(false)).says(t, 1, `kind "stock" does not handle its request or undo writ.account.v1.Deposit`, "Affects 2 open sagas.")

	r.writ(0, deploy("repay", "refund"), "0 breaking changes, 0 warnings")
	stop()
	runWorker(t, r.nodes.Addresses("n1").HTTP, shopApp("repay", "refund"))
	r.writ(0, "deploy --back shop --dry-run", "0 breaking changes, 0 warnings")
	r.writ(0, "sagas cancel --all --yes")
	r.undone("a")
	r.undone("b")
	r.writ(0, "apps remove shop --yes")
}

// Forced changes stand in for sagas that have reached a step between a deploy's check and its switch.
func TestSagaAtAMissingStepIsListedAndRecovers(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newSagaRig(t, 1, func() []entity.Definer { return []entity.Definer{sagashop.Stock(true)} })
		deploy := func(name string) (stop func()) {
			r.writ(0, "deploy --min-workers 0 --force --file "+manifestFileOf(t, shopApp(name)))
			return runWorker(t, r.nodes.Addresses("n1").HTTP, shopApp(name))
		}
		stop := deploy("refund")
		r.place("a", "", forApproval)
		r.place("b", "", forApproval)
		stop()
		stop = deploy("repay")
		r.cancel("a")
		r.reaches("a", "the deployed version lacks its step")
		r.await("cluster status", "1 saga of kind order stuck")
		stop()
		r.writ(0, "apps remove shop --yes --force")
		r.reaches("b", "is stuck at step ship")
		deploy("refund")
		r.undone("a")
		r.reaches("b", forApproval)
	})
}

func TestSignalDoesNotPreventTheRollbackOfARename(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newSagaRig(t, 1, func() []entity.Definer { return []entity.Definer{sagashop.Stock(true)} })
		deploy := func(approval string) (stop func()) {
			app := shopApp("refund")
			app.Kinds = []entity.Definer{sagashop.OrderWaitingAt(approval, "refund")}
			r.writ(0, "deploy --min-workers 0 --force --file "+manifestFileOf(t, app))
			return runWorker(t, r.nodes.Addresses("n1").HTTP, app)
		}
		stop := deploy("ship")
		r.place("a", "", forApproval)
		stop()
		stop = deploy("dispatch")
		r.reaches("a", "the deployed version lacks its step")
		r.cli(t, strings.Fields("submit --entity order/a --key Touch --command Touch --data {} --timeout 20s")...).says(t, 5, "NOT_YET", "that the deployed version lacks")
		r.writ(0, "deploy --back shop --min-workers 0")
		stop()
		runWorker(t, r.nodes.Addresses("n1").HTTP, shopApp("refund"))
		r.send("order/a", "Touch", "")
		r.await("sagas list --state completed", "order/a")
	})
}

func shopApp(refund string, former ...string) worker.App {
	return worker.App{Name: "shop", Kinds: []entity.Definer{sagashop.Order(refund, former...)}, EmitsTo: []string{"stock"}, Messages: []proto.Message{&accountv1.Deposit{}}}
}

// check runs "writ check" of a binary with the given kinds.
func (r *sagaRig) check(kinds ...entity.Definer) result {
	var out bytes.Buffer
	err := run(r.t.Context(), []string{"check", "--addr", r.nodes.Addresses("n1").GRPC}, kinds, streams{&out, &out})
	return result{out.String(), fmt.Sprint(err), exitcode.Of(err)}
}

func TestCheckOfCompiledSagas(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newSagaRig(t, 1, sagashop.Kinds)
		r.place("ended", "", forApproval)
		r.cancel("ended")
		r.undone("ended")
		r.place("waits", "patient", forApproval)
		r.writ(0, "lanes pause --destination order --yes")
		r.place("answered", "", "on the way back")
		r.writ(0, "lanes pause --destination stock --yes")
		r.place("sent", "", "paused")
		r.check(sagashop.Kinds()...).says(t, 0, "0 breaking changes, 0 warnings")
		r.check(sagashop.Order("repay"), sagashop.Stock(true)).says(t, 1, `step "refund" is not in this version`, "Affects 1 open saga.")
		r.check(sagashop.Stock(true)).says(t, 1, "of kind order: it is not in this version", "Affects 3 open sagas.")
	})
}

func TestSagasAreFoundByTheKeysOfTheirCalls(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newSagaRig(t, 1, sagashop.Kinds)
		r.place("other", "", forApproval)
		r.place("ann", "", forApproval)
		r.cancel("ann")
		r.undone("ann")
		for _, key := range []string{"charge/ann", "refund/ann"} {
			advice := `"writ sagas show --external-id ` + key + `"`
			r.writ(0, "sagas list --state all --key "+key, "no saga matches", advice)
			r.writ(1, "sagas show --key "+key, "no saga matches", advice)
			r.writ(0, "explain --entity order/ann --key "+key, "Nothing is stored", advice)
			if got := r.writ(0, "sagas show --external-id "+key, "order/ann"); strings.Contains(got, "order/other") {
				t.Errorf("another saga is shown:\n%s", got)
			}
		}
		r.writ(0, "sagas list --external-id ann", "no saga matches", "one idempotency window")
	})
}

func TestSagasNeedPermissions(t *testing.T) { virtual.Test(t, testSagasNeedPermissions) }

func testSagasNeedPermissions(t *testing.T) {
	n := operate(t, 1, sagashop.Kinds, withTokens(t, `{"admin": {"name": "on-call", "tenant": "acme", "admin": true}, "viewer": {"tenant": "ops", "may": ["view"]},
			"platform": {"tenant": "ops", "may": ["operate"]}, "client": "acme"}`))
	r := &sagaRig{t: t, cli: towards("--addr", n.Addresses("n1").GRPC, "--token", "admin")}
	r.send("stock/ann", "Act", `{"what":"silent"}`)
	r.place("ann", "", "is stuck")
	r.writ(1, "sagas list --token client", "for operators")
	r.writ(1, "sagas list --token platform", `"view"`)
	r.writ(0, "sagas list --token viewer", "acme", "order/ann")
	r.writ(1, "sagas show --token viewer --entity order/ann", "no saga matches")
	r.writ(1, "sagas cancel --token viewer --all --yes", `"lanes"`)
	r.await("cluster status --token platform", "1 saga of kind order stuck")
	if got := r.writ(0, "cluster status --json --token platform"); strings.Contains(got, "order/ann") || strings.Contains(got, `"ann"`) {
		t.Errorf("the permission operate shows an id:\n%s", got)
	}
	r.writ(0, `sagas settle --entity order/ann --happened --reply {"amount_minor":987654321} --yes`)
	r.await("security log", "SETTLE_HAPPENED")
	if got := r.writ(0, "security log", "on-call", "acme/order/ann"); strings.Contains(got, "987654321") {
		t.Errorf("the audit log holds a reply:\n%s", got)
	}
}
