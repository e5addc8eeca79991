package sdk

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
)

// batches tests call_many. The drivers send their commands to seven accounts in turn, with the amounts 1, 2, 3 and so on.
func batches(d driver) {
	many := func(id, name string, count int) call {
		return call{Op: "many", ID: d.name + id, Name: name, Key: "k", Count: count}
	}
	total := func(id string) (sum int) {
		for e := range d.stream(call{Op: "list", Kind: "account", Prefix: d.name + id}) {
			var amount int
			_, _ = fmt.Sscan(e.Value.Amount, &amount)
			sum += amount
		}
		return sum
	}

	const count = 1100 // it takes two requests
	long := d.ok(many("-many é/", "Deposit", count))
	d.equal("replies", len(long.Entities), count)
	d.equal("total", total("-many é/"), count*(count+1)/2)
	d.equal("replies of a repeated call", fmt.Sprint(d.ok(many("-many é/", "Deposit", count))), fmt.Sprint(long))

	d.ok(many("-mixed", "Deposit", 3))
	var got []string
	for _, r := range d.want(many("-mixed", "Withdraw", 5), "BatchError", "OVERDRAFT").Entities {
		got = append(got, r.Value.Amount+r.Error+r.Key)
	}
	d.equal("results", fmt.Sprint(got), "[0 0 0 RejectedErrorkWithdraw3 RejectedErrorkWithdraw4]")

	// The first response breaks off within a line, after all commands have been sent on. The keys are generated.
	var resent atomic.Int64
	broken := many("-broken", "Deposit", 40)
	broken.Key = ""
	broken.Nodes = d.proxy(func(n int, w http.ResponseWriter, r *http.Request, forward http.Handler) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if n > 1 {
			resent.CompareAndSwap(0, int64(bytes.Count(body, []byte("\n"))))
			forward.ServeHTTP(w, r)
			return
		}
		res := httptest.NewRecorder()
		forward.ServeHTTP(res, r)
		maps.Copy(w.Header(), res.Header())
		_, _ = w.Write(res.Body.Bytes()[:res.Body.Len()/2])
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	d.ok(broken)
	d.equal("total after a broken response", total("-broken"), 40*41/2)
	d.equal("commands were sent again", resent.Load() > 0, true)
}

func existence(d driver) {
	id := d.name + "-exists"
	found := func() []bool {
		return []bool{d.ok(call{Op: "exists", Kind: "account", ID: id}).Exists, d.ok(call{Op: "find", ID: id}).Exists}
	}
	d.want(call{Op: "submit", Kind: "account", ID: id, Name: "Withdraw", Fields: deposit("", "", 1).Fields}, "RejectedError", "OVERDRAFT")
	d.equal("found after a rejection", slices.Contains(found(), true), false)
	d.ok(deposit(id, "", 1))
	d.equal("missing after a deposit", slices.Contains(found(), false), false)

	old := d.proxy(func(_ int, w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		_, _ = io.WriteString(w, `{"state": {}, "version": 0}`) // as 0.13.0 answers
	})
	d.ok(call{Op: "read", Kind: "account", ID: id, Nodes: old})
	d.want(call{Op: "exists", Kind: "account", ID: id, Nodes: old}, "WritError", "NOT_EXECUTED")
	d.want(call{Op: "find", ID: id, Nodes: old}, "WritError", "NOT_EXECUTED")
}
