package schema_test

import (
	"fmt"
	"strings"
	"testing"

	"writ/actors/apps/schema"
	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
)

func TestUpgradeNamesEverySinkOfCompiledKinds(t *testing.T) {
	t.Parallel()
	const buyers entity.Name[*accountv1.Deposit] = "buyer"
	k, vendor := buyers.Kind(), entity.NewSink[*accountv1.Deposit, *accountv1.Posted](buyers, "vendor", "")
	entity.Handle(k, func(_ *entity.Context, _, cmd *accountv1.Deposit) (*accountv1.Deposit, error) { return cmd, nil })
	vendor.OnAnswer(k, func(*entity.Context, *accountv1.Deposit, entity.Answer[*accountv1.Deposit, *accountv1.Posted]) error {
		return nil
	})
	registry, err := entity.NewRegistry(k)
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(schema.CompiledRequests(registry, []string{"crm"}))
	for _, want := range []string{"sink vendor", "amount_minor", "sink crm", "undeclared events"} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in %s", want, got)
		}
	}

	none, err := entity.NewRegistry()
	if err != nil {
		t.Fatal(err)
	}
	if got := schema.CompiledRequests(none, []string{"crm"}); len(got) > 0 {
		t.Errorf("without compiled kinds: %v", got)
	}
}
