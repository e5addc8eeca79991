package cli

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/sharding"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const planDeadline = time.Minute

// planKinds declares a saga that follows the words in its command: "wait", "charge[@ID]", "reject", and "ID:WORD+WORD" for a
// child with its own undos. The command Sum ends a wait.
func planKinds() []entity.Definer {
	type (
		state = *testingv1.Sum
		text  = *testingv1.Told
	)
	const plans entity.Name[state] = "plan"
	k := plans.Kind()
	place := entity.NewCommand[text, text](plans)
	vendor := entity.NewSink[text, text](plans, "vendor", "")
	vendor.ForSagas(k)
	saga := place.Saga(k, planDeadline)
	answered := entity.NewStep[text](saga, "answered")
	woken := entity.NewStep[text](saga, "woken")
	run := func(c *entity.Context, at state, plan text) (*entity.Next, error) {
		word := append(strings.Split(plan.GetText(), ","), "end")[at.Orders]
		at.Orders++
		word, card, _ := strings.Cut(word, "@")
		card = cmp.Or(card, "card")
		switch word {
		case "end":
			return saga.Finish(&testingv1.Told{}), nil
		case "wait":
			return entity.Wait(0, woken), nil
		case "reject":
			return nil, c.Reject(entity.FailedPrecondition, "NO", "as planned")
		case "charge":
			return vendor.Request(card, plan).Key("charge").Undo(vendor.Request(card, plan).Key("refund")).Then(answered), nil
		}
		id, words, _ := strings.Cut(word, ":")
		return place.Request(id, &testingv1.Told{Text: strings.ReplaceAll(words, "+", ",")}).OwnUndos().Then(answered), nil
	}
	saga.Start(func(c *entity.Context, at state, plan text) (*entity.Next, error) {
		at.Orders = 0
		return run(c, at, plan)
	})
	next := func(c *entity.Context, at state, _ text) (*entity.Next, error) { return run(c, at, saga.Command(c)) }
	answered.Handle(next)
	woken.Handle(next)
	entity.Handle(k, func(c *entity.Context, _ state, cmd state) (state, error) {
		woken.Signal(c, "", &testingv1.Told{})
		return cmd, nil
	})
	return []entity.Definer{k}
}

// planNames replaces OLD and OLD2 by entities of the shard that is recovered from the backup, and NEW by one of the other.
// CARD is a sink's id in that other shard.
func planNames() *strings.Replacer {
	var ids [2][]string
	for i := range 20 {
		ref := entity.Ref{Tenant: "default", Kind: "plan", ID: fmt.Sprint("p", i)}
		shard := sharding.Locate(2, ref)
		ids[shard] = append(ids[shard], ref.ID)
	}
	card := entity.Ref{Tenant: "default", Kind: "vendor", ID: "c"}
	for sharding.Locate(2, card) == 0 {
		card.ID += "c"
	}
	return strings.NewReplacer("CARD", card.ID, "OLD2", ids[0][1], "OLD", ids[0][0], "NEW", ids[1][0])
}

func TestSagasAfterAForcedRecovery(t *testing.T) {
	t.Parallel()
	const happened = " --happened --reply {}"
	for name, script := range map[string]string{
		"the release is lost": `place NEW OLD:charge,wait; backup; wake NEW; recover; shows OLD No open parent;
			refused OLD undo; preview OLD is completed; continue OLD; is OLD completed; paid`,
		"the undo is lost":           `place NEW OLD:charge,wait,reject; backup; wake NEW; recover; refused OLD continue; undo OLD; is OLD undone; refunded`,
		"the parent is lost":         `backup; place OLD NEW:charge,wait; recover; preview NEW is lost; undo NEW; is NEW undone; refunded`,
		"the parent knows its child": `place OLD NEW:charge,wait; backup; recover; refused NEW undo; continue OLD; wake OLD; is NEW completed; paid`,
		"the request is forgotten": `place OLD wait,NEW:charge; backup; wake OLD; recover; wake OLD; continue OLD; is OLD stuck;
			shows OLD has executed call 1; later; settle OLD` + happened + `; is OLD completed; paid`,
		"the request is forgotten in two recoveries": `place OLD wait,NEW:charge; backup; wake OLD; recover; backup; recover;
			wake OLD; continue OLD; is OLD stuck`,
		"nothing is lost": `place OLD wait,NEW:charge; backup; recover; wake OLD; continue OLD; is OLD completed; paid`,
		"the verdict sends the request": `place OLD wait,NEW:reject; backup; wake OLD; recover; wake OLD; continue OLD;
			failing OLD SENDS it to plan/NEW; settle OLD --failed; is OLD undone`,
		"the forgotten child is still open": `place OLD wait,NEW:charge+wait,reject; backup; wake OLD; recover; wake OLD; continue OLD;
			continue NEW; wake NEW; is NEW held; settle OLD` + happened + `; is OLD undone; is NEW undone; refunded`,
		"the grandchild is forgotten": `place OLD wait,OLD2:NEW:charge; backup; wake OLD; recover; wake OLD; continue OLD; is OLD2 stuck;
			settle OLD2` + happened + `; is OLD completed; paid`,
		"the parent may still request its child": `place OLD wait,NEW:charge,wait; backup; wake OLD; recover; all; all; is NEW held`,
		"the root's deadline passes before the verdict": `place OLD wait,OLD2:NEW:end+charge; backup; wake OLD; recover; wake OLD; continue OLD;
			later; settle OLD2` + happened + `; refunded; shows OLD2 the child has ended`,
		"the answer is lost": `place OLD NEW:charge+wait; backup; wake NEW; recover; continue OLD; is OLD stuck; later;
			failing OLD counts as refused;
			settle OLD` + happened + `; is OLD completed; paid`,
		"the call stays in its lane": `park; place OLD charge@CARD; is OLD stuck; backup; verdict; is OLD completed; recover; continue OLD;
			later; shows OLD SAGA_DEADLINE`,
		"the sink's verdict is forgotten": `park; place OLD charge@CARD; is OLD stuck; backup; verdict; is OLD completed; recover; continue OLD;
			failing OLD calls-without-a-record; replay; settle OLD` + happened + `; is OLD completed; paid`,
		"both are equally old": `place OLD wait,OLD2:charge; backup; wake OLD; recover; wake OLD; continue OLD; is OLD completed; paid`,
	} {
		virtual.Run(t, name, func(t *testing.T) {
			dir := t.TempDir()
			r := recoveryRig{sagaRig: newSagaRig(t, 1, planKinds, on(dir)), dir: dir}
			r.defineVendor("", `"key_window": "24h"`)
			for line := range strings.SplitSeq(planNames().Replace(script), ";") {
				t.Log(strings.TrimSpace(line))
				words := append(strings.Fields(line), "")
				r.do(words[0], words[1], strings.TrimSpace(strings.Join(words[2:], " ")))
				<-time.After(2 * time.Second)
			}
		})
	}
}

// recoveryRig runs the lines of a script against a node whose first shard can fall back to a backup.
type recoveryRig struct {
	*sagaRig
	dir, backups string
}

func (r *recoveryRig) do(action, id, rest string) {
	t := r.t
	of := " --entity plan/" + id
	submit := []string{"submit", "--kind", "plan", "--id", id, "--key", action, "--timeout", "2s", "--command"}
	switch action {
	case "place":
		r.cli(t, append(submit, "Told", "--data", fmt.Sprintf(`{"text": %q}`, rest))...) // its reply is pending
		r.await("sagas list"+of, "plan/")
	case "wake":
		r.cli(t, append(submit, "Sum", "--data", "{}")...).says(t, 0)
	case "backup":
		r.backups = t.TempDir()
		r.nodes.backUp(r.backups)
	case "recover":
		r.recover()
	case "all":
		r.writ(0, "sagas continue --all --yes")
	case "replay":
		r.writ(0, "lanes replay --destination vendor --yes")
	case "park":
		r.defineVendor("", `"unknown": "park"`)
		r.vendor.statuses.Store("charge", http.StatusGatewayTimeout)
	case "verdict":
		r.writ(0, "sinks settle vendor charge --happened --reply {}")
	case "failing":
		r.await("sagas settle --failed"+of, rest)
	case "later":
		<-time.After(planDeadline)
	case "is":
		r.await("sagas list --state all --json"+of, fmt.Sprintf(`"state":%q`, rest))
	case "shows":
		r.writ(0, "sagas show"+of, rest)
	case "preview":
		r.await("sagas continue"+of, "its parent "+rest)
	case "refused":
		r.writ(1, "sagas "+rest+of+" --yes", "its parent")
	case "paid", "refunded":
		_, charged := r.vendor.books.Load("charge")
		if _, refunded := r.vendor.books.Load("refund"); !charged || refunded != (action == "refunded") {
			t.Errorf("charged: %t, refunded: %t", charged, refunded)
		}
	default:
		r.writ(0, "sagas "+action+of+" --yes "+rest, "1 saga")
	}
}

func (r *recoveryRig) recover() {
	old := r.dir
	r.dir = r.t.TempDir()
	r.nodes.Kill("n1")
	files, _ := filepath.Glob(filepath.Join(old, "shards", "*.db"))
	noError(r.t, os.Remove(files[0]))
	call(r.t, "cluster", "recover", old, "--fill-from", r.backups, "--id", "n1", "--dir", r.dir, "--yes").says(r.t, 0)
	r.start(1, planKinds, namedShop, on(r.dir))
	r.nodes.writ("cluster", "resume")
}
