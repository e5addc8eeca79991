package entitytest_test

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	accountv1 "writ/proto/writ/account/v1"
)

// mustFail runs a test in a process of its own, with these variables, and returns what it printed.
func mustFail(t *testing.T, test func(), env ...string) string {
	t.Helper()
	if os.Getenv("PLANTED") != "" {
		test()
		t.SkipNow()
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.timeout=2m", "-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
	cmd.Env = slices.Concat(os.Environ(), []string{"PLANTED=1", "ENTITYTEST_SEED=", "ENTITYTEST_SHUFFLES="}, env)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 1 {
		t.Fatalf("want a test that fails, got %v:\n%s", err, out)
	}
	return regexp.MustCompile(`\([0-9.]+s\)`).ReplaceAllString(string(out), "")
}

// found checks that a bug passes a plain run, that Explore finds it, and that its seed repeats
// the run step by step.
func found(t *testing.T, clue string, kinds func() []entity.Definer, test func(*testing.T, *entitytest.World)) {
	t.Helper()
	entitytest.Run(t, kinds, test)
	explore := func() { entitytest.Explore(t, kinds, test) }
	out := mustFail(t, explore)
	t.Log(out)
	seed := regexp.MustCompile(`ENTITYTEST_SEED=[1-9]\d*`).FindString(out)
	if seed == "" || !strings.Contains(out, clue) {
		t.Fatalf("want a seed and %q", clue)
	}
	if again := mustFail(t, explore, seed); again != out {
		t.Errorf("the seed makes another run:\n%s", again)
	}
}

func TestFindsStateOutsideTheEntity(t *testing.T) {
	t.Parallel()
	found(t, "CRASH", func() []entity.Definer {
		var issued int64
		return script(func(_ *entity.Context, s *num, _ string) error {
			issued++
			s.Value = issued
			return nil
		}).kinds()
	}, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), act, "invoices", &text{})
		entitytest.Call(t, w.Client(), act, "invoices", &text{})
		want(t, w, "invoices", 2)
	})
}

func TestFindsASideEffectOfAHandler(t *testing.T) {
	t.Parallel()
	mails := 0
	found(t, "2 mails", doing(func(*entity.Context) { mails++ }), func(t *testing.T, w *entitytest.World) {
		mails = 0
		entitytest.Call(t, w.Client(), act, "a", &text{})
		if mails != 1 {
			t.Errorf("%d mails", mails)
		}
	})
}

func TestFindsDependenceOnTheOrderOfLanes(t *testing.T) {
	t.Parallel()
	found(t, "NOT_OPEN", script(func(c *entity.Context, s *num, what string) error {
		switch what {
		case "place": // the invoice is opened one event before it is paid, mostly
			added.Emit(c, "invoice", &num{Value: 1})
			acted.Emit(c, "wallet", &text{Value: "charge"})
		case "charge":
			acted.Emit(c, "invoice", &text{Value: "paid"})
		case "paid":
			if s.GetValue() == 0 {
				return c.Reject(entity.NotFound, "NOT_OPEN", "there is no such invoice")
			}
		}
		return nil
	}).kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), act, "order", &text{Value: "place"})
	})
}

func TestFindsARepetitionThatIsNotHarmless(t *testing.T) {
	t.Parallel()
	found(t, "CRASH after", func() []entity.Definer {
		k := account.Account()
		entity.Handle(k, func(_ *entity.Context, b *accountv1.Balance, bonus *num) (*accountv1.Balance, error) {
			b.AmountMinor += bonus.GetValue()
			return b, nil
		}, entity.AtLeastOnce())
		return []entity.Definer{k}
	}, func(t *testing.T, w *entitytest.World) {
		bonus := entity.NewCommand[*num, *accountv1.Balance](account.Accounts)
		entitytest.Equal(t, entitytest.Call(t, w.Client(), bonus, "ann", &num{Value: 5}), &accountv1.Balance{AmountMinor: 5})
	})
}

// A bare call of these handlers shows nothing wrong, and the test here looks at nothing.
func TestWhatANodeRefusesFailsTheTest(t *testing.T) {
	t.Parallel()
	emits := func(kind, id string, event proto.Message) func() []entity.Definer {
		return doing(func(c *entity.Context) { c.Emit(entity.To(kind, id), event) })
	}
	rejects := func(code entity.Code, reason string) func() []entity.Definer {
		return script(func(c *entity.Context, _ *num, _ string) error { return c.Reject(code, reason, "no") }).kinds
	}
	for cause, kinds := range map[string]func() []entity.Definer{
		"rejected with code 3":        rejects(3, "BAD_SKU"),
		`reason "bad sku"`:            rejects(entity.NotFound, "bad sku"),
		`kind "stokc" is not defined`: emits("stokc", "tea", &num{}),
		"has 0 bytes":                 emits("counter", "", &num{}),
		"does not handle event":       emits("counter", "b", wrapperspb.Bool(true)),
		"HOP_LIMIT":                   emits("counter", "a", &text{}),
		"TOO_FEW":                     emits("counter", "b", &num{Value: -1}),
		"planted_test.go":             doing(func(*entity.Context) { panic("with its stack") }),
		"registered twice":            func() []entity.Definer { return append(account.Kinds(), account.Account()) },
		"a timer is parked": script(func(c *entity.Context, _ *num, _ string) error {
			c.SetTimer("now", entity.Timer{Command: &text{}})
			if c.Due().IsZero() {
				return nil
			}
			return os.ErrNotExist
		}).kinds,
	} {
		t.Run(fmt.Sprintf("%x", cause[:7]), func(t *testing.T) { // a name that is not the cause
			t.Parallel()
			out := mustFail(t, func() {
				entitytest.Run(t, kinds, func(t *testing.T, w *entitytest.World) {
					_, _, _ = client.Call(t.Context(), w.Client(), act, "a", "key", &text{})
				})
			})
			if !strings.Contains(out, cause) {
				t.Errorf("want the cause %q:\n%s", cause, out)
			}
		})
	}
}

func TestMistakesOfTheTestAreNamed(t *testing.T) {
	t.Parallel()
	for cause, test := range map[string]func(*testing.T, *entitytest.World){
		"has waited for 1h": func(t *testing.T, w *entitytest.World) {
			t.Helper()
			_, _ = client.Await(t.Context(), w.Client(), counters, "a", func(*num) bool { return false })
		},
		"but none came":       func(_ *testing.T, w *entitytest.World) { w.ExpectFault("parked") },
		"registered: counter": func(_ *testing.T, w *entitytest.World) { w.Hold("countr") },
		"only forward":        func(_ *testing.T, w *entitytest.World) { w.Advance(-day) },
	} {
		t.Run(fmt.Sprintf("%x", cause[:7]), func(t *testing.T) {
			t.Parallel()
			if out := mustFail(t, func() { entitytest.Run(t, doing(nil), test) }); !strings.Contains(out, cause) {
				t.Errorf("want the cause %q:\n%s", cause, out)
			}
		})
	}
}

func TestSeedsRepeatWithManyCallers(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	runs := map[uint64]string{}
	for range 2 {
		entitytest.Shuffle(t, account.Kinds, func(t *testing.T, w *entitytest.World) {
			var callers sync.WaitGroup
			for i := range 4 {
				entitytest.Call(t, w.Client(), account.Deposit, fmt.Sprint(i), &accountv1.Deposit{AmountMinor: 9, Currency: "EUR"})
				callers.Go(func() {
					for to := range 2 {
						entitytest.Call(t, w.Client(), account.Transfer, fmt.Sprint(i), &accountv1.Transfer{To: fmt.Sprint((i + to + 1) % 4), AmountMinor: 1, Currency: "EUR"})
					}
				})
			}
			callers.Wait()
			if _, err := client.Await(t.Context(), w.Client(), account.Accounts, "3", func(b *accountv1.Balance) bool { return b.GetPendingTransfers() == 0 }); err != nil {
				t.Fatal(err)
			}
			w.Quiesce()
			run := fmt.Sprint(time.Now().UnixNano(), entitytest.Emitted[proto.Message](w))
			if first, again := runs[w.Seed()]; again && run != first {
				t.Errorf("first: %s\nagain: %s", first, run)
			}
			runs[w.Seed()] = run
		})
	}
}
