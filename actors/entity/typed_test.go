package entity_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func TestCompilerChecksDeclarations(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("testdata/mistyped/mistyped.go")
	if err != nil {
		t.Fatal(err)
	}
	out, _ := exec.CommandContext(t.Context(), "go", "build", "./testdata/mistyped").CombinedOutput()
	for i, line := range strings.Split(string(source), "\n") {
		if strings.Contains(line, "// wrong") != strings.Contains(string(out), fmt.Sprintf("mistyped.go:%d:", i+1)) {
			t.Errorf("line %d, %s; the compiler says:\n%s", i+1, line, out)
		}
	}
}

func TestRegistryNamesTheKindInEveryProblem(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*accountv1.Balance]("bank")
	account.Deposit.Handle(k, nil)
	entity.Upgrade(k, func(s *accountv1.Balance) *accountv1.Balance { return s })
	entity.Upgrade(k, func(s *testingv1.Sum) *testingv1.Sum { return s })
	entity.Upgrade(k, func(*testingv1.Act) *testingv1.Told { return nil })
	entity.Singleton(k, "x", "a", entity.Timer{Command: &accountv1.Deposit{}})
	entity.Singleton(k, "x", "a", entity.Timer{Every: time.Hour, CatchUp: entity.CatchUpOnce, Command: &accountv1.Withdraw{}})
	entity.Singleton(k, "x", "b", entity.Timer{CatchUp: entity.CatchUpOnce, Every: time.Hour})
	entity.Singleton(k, "", "c", entity.Timer{})
	_, err := entity.NewRegistry(k)
	wants := []string{
		"is nil", `declared for kind "account"`, "cannot be upgraded", "Sum do not lead", "Act do not lead",
		"at least a millisecond", "defined twice", "does not handle", "must have a Command", "tenant and id",
	}
	for _, want := range wants {
		if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Count(text, `kind "bank": `) != len(wants) {
			t.Fatalf("want %q, and the kind in each line:\n%v", want, err)
		}
	}
}

func TestChainOfUpgrades(t *testing.T) {
	t.Parallel()
	k := account.Account()
	entity.Upgrade(k, func(s *testingv1.Order) *testingv1.Sum {
		if s.GetAmountMinor() < 0 {
			return nil
		}
		return &testingv1.Sum{AmountMinor: 100 / s.GetAmountMinor()}
	})
	entity.Upgrade(k, func(s *testingv1.Sum) *accountv1.Balance {
		return &accountv1.Balance{AmountMinor: s.GetAmountMinor() + 1}
	})
	if _, err := entity.NewRegistry(k); err != nil {
		t.Fatal(err)
	}
	for amount, want := range map[int64]string{5: "21", 0: "Order panicked", -1: "Order returned nil"} {
		data, _ := proto.Marshal(&testingv1.Order{AmountMinor: amount})
		if got := fmt.Sprint(k.Definition().DecodeState("writ.testing.v1.Order", data)); !strings.Contains(got, want) {
			t.Errorf("%d: %s, want %s", amount, got, want)
		}
	}
}

func ExampleTable() {
	const totals entity.Table[*accountv1.Total] = "totals"
	c := new(entity.Context) // a handler is given one
	for _, day := range []string{"2026-02-07", "2026-01-31", "2026-02-01", "2026-02-07"} {
		total, _ := totals.Get(c, day)
		totals.Put(c, day, &accountv1.Total{Postings: total.GetPostings() + 1})
	}
	for day, total := range totals.Range(c, "2026-02", "2026-03") {
		fmt.Println(day, total.GetPostings())
	}
	// Output:
	// 2026-02-01 1
	// 2026-02-07 2
}

func ExampleSingleton() {
	k := account.Account()
	monday := time.Date(2026, 1, 5, 9, 0, 0, 0, time.UTC)
	entity.Singleton(k, "child", "pocket-money", entity.Timer{
		At: monday, CatchUp: entity.CatchUpOnce, Every: 7 * 24 * time.Hour, Command: &accountv1.Deposit{AmountMinor: 500, Currency: "EUR"},
	})
	printKinds(k)
	// Output: account [writ.account.v1.Deposit writ.account.v1.Transfer writ.account.v1.Withdraw]
}

func TestScheduleIsAlignedToAt(t *testing.T) {
	t.Parallel()
	k, monday := account.Account(), time.Date(2026, 1, 5, 9, 0, 0, 0, time.UTC)
	entity.Singleton(k, "child", "weekly", entity.Timer{At: monday, Every: 7 * 24 * time.Hour})
	if got, want := k.Definition().Schedules()[0].Next(monday.AddDate(0, 1, 0)), monday.AddDate(0, 0, 35); !got.Equal(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
