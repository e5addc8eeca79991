package observe

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

func order(id string) model.Ref { return model.Ref{Tenant: "default", Kind: "order", ID: id} }

func TestAFrequentFailureDoesNotPushOutARareOne(t *testing.T) {
	const floods = 1000
	padding := strings.Repeat("x", 2000)
	for name, flood := range map[string]func(i int) (FailedCode, FailureCause){
		"Python": func(i int) (FailedCode, FailureCause) {
			return FailedCode{}, FailureCause{Message: padding, Stack: fmt.Sprintf("Traceback\n  File \"a.py\", line 7, in pay\nKeyError: %d", i)}
		},
		"TypeScript": func(i int) (FailedCode, FailureCause) {
			return FailedCode{}, FailureCause{Message: padding, Stack: fmt.Sprintf("Error: %d\n    at pay (a.ts:7:1)", i)}
		},
		"Go": func(i int) (FailedCode, FailureCause) {
			return FailedCode{}, FailureCause{Message: padding, Stack: fmt.Sprintf("main.pay(0x%x)\n\ta.go:7 +0x1", i)}
		},
		"no stack": func(i int) (FailedCode, FailureCause) {
			return FailedCode{}, FailureCause{Message: fmt.Sprintf("order a%x1 %s", i, padding)}
		},
		"many places": func(i int) (FailedCode, FailureCause) {
			return FailedCode{Step: "other"}, FailureCause{Message: padding, Stack: fmt.Sprintf("\ta.go:%d", i)}
		},
	} {
		l := NewFailureLog("n1", time.Now)
		for range 2 {
			l.Add(order("rare"), FailedCode{}, FailureCause{Message: "seldom"})
		}
		for i := range floods {
			code, cause := flood(i)
			l.Add(order(fmt.Sprint(i)), code, cause)
		}
		if rare := l.List(&nodev1.FailuresRequest{Id: "rare"}); len(rare) != 1 || rare[0].GetCount() != 2 || l.bytes > maxBytes {
			t.Errorf("%s: %d bytes hold %v", name, l.bytes, rare)
		}
		if all := MergeFailures(append(l.List(nil), l.List(nil)...)); name != "many places" && (len(all) != 2 || all[0].GetCount() != 2*floods) {
			t.Errorf("%s: two nodes list %d places, the first with %d failures", name, len(all), all[0].GetCount())
		}
	}
}

func TestAFrequentFailureDoesNotHideASimilarOne(t *testing.T) {
	const line = `  File "a.py", line 7, in pay`
	for name, c := range map[string]struct{ rare, frequent FailureCause }{
		"wrapped errors": {FailureCause{Message: "charge: invalid key"}, FailureCause{Message: "charge: timeout"}},
		"one line":       {FailureCause{Message: "KeyError: 'card'", Stack: line}, FailureCause{Message: "TypeError: no number", Stack: line}},
		"task groups":    {FailureCause{Message: "ExceptionGroup", Stack: "  | " + line}, FailureCause{Message: "ExceptionGroup", Stack: `  |   File "b.py", line 9, in ship`}},
	} {
		l := NewFailureLog("n1", time.Now)
		l.Add(order("a"), FailedCode{}, c.rare)
		l.Add(order("a"), FailedCode{}, c.frequent)
		if all := MergeFailures(l.List(nil)); len(all) != 2 {
			t.Errorf("%s: %v", name, all)
		}
	}
}

func TestVaryingMessagesFormFewGroups(t *testing.T) {
	ownID, otherWord := NewFailureLog("n1", time.Now), NewFailureLog("n1", time.Now)
	for i := range 100 {
		word := strings.Repeat("x", 1+i)
		cause := FailureCause{Message: fmt.Sprintf("charge: %d cents are too much for %s.", i, word)}
		ownID.Add(order(word), FailedCode{}, cause)
		otherWord.Add(order("a"), FailedCode{}, cause)
	}
	if len(ownID.List(nil)) != 1 || len(otherWord.List(nil)) != maxWordings+1 {
		t.Errorf("%d groups for the entity's id, and %d for another word", len(ownID.List(nil)), len(otherWord.List(nil)))
	}
}

func TestFailuresExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := NewFailureLog("n1", time.Now)
		l.Add(order("old"), FailedCode{}, FailureCause{})
		<-time.After(maxAge / 2)
		l.Add(order("new"), FailedCode{}, FailureCause{})
		for _, want := range []int{overhead, 0} {
			<-time.After(maxAge/2 + time.Second)
			synctest.Wait()
			if len(l.List(&nodev1.FailuresRequest{Id: "old"})) != 0 || l.bytes != want {
				t.Errorf("%d bytes are left, want %d", l.bytes, want)
			}
		}
	})
}
