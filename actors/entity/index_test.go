package entity_test

import (
	"strings"
	"testing"

	"writ/actors/entity"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func TestBadIndexesAreNamed(t *testing.T) {
	t.Parallel()
	k := entity.NewKind[*testingv1.Told]("memo")
	entity.Index(k, "none", nil)
	for name := range strings.SplitSeq(" aabcdefghijklmnopq", "") {
		entity.Index(k, name, (*testingv1.Told).GetText)
	}
	_, err := entity.NewRegistry(k)
	for _, want := range []string{`"none" is nil`, `" " must be`, `"a" is defined twice`, `"q" exceeds the limit`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v lacks %s", err, want)
		}
	}
}
