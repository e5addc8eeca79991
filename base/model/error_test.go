package model_test

import (
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"writ/base/model"
)

func TestCodesOfRejections(t *testing.T) {
	t.Parallel()
	allowed := map[model.Code]bool{
		model.NotFound: true, model.AlreadyExists: true, model.PermissionDenied: true,
		model.FailedPrecondition: true, model.OutOfRange: true,
	}
	// All of google.rpc.Code and one beyond.
	for code := range model.Code(18) {
		if code.Valid() != allowed[code] {
			t.Errorf("code %d: valid is %v", code, code.Valid())
		}
	}
}

func TestErrorKeepsItsReasonThroughLayers(t *testing.T) {
	t.Parallel()
	e := model.Errorf(model.NotExecuted, "shard %d has no leader", 3).
		With("leader", "n2").With("term", "7").Retry(50 * time.Millisecond)
	wrapped := fmt.Errorf("forward: %w", e)
	if got := model.ReasonOf(wrapped); got != model.NotExecuted {
		t.Errorf("reason is %q", got)
	}
	var found *model.Error
	if !errors.As(wrapped, &found) || found.RetryAfter != 50*time.Millisecond ||
		!maps.Equal(found.Details, map[string]string{"leader": "n2", "term": "7"}) {
		t.Errorf("found %+v", found)
	}
	if got, want := wrapped.Error(), "forward: NOT_EXECUTED: shard 3 has no leader"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOtherErrorsHaveNoReason(t *testing.T) {
	t.Parallel()
	for _, err := range []error{nil, errors.New("x"), &model.Rejection{Reason: "OVERDRAFT"}} {
		if got := model.ReasonOf(err); got != "" {
			t.Errorf("%v: reason is %q", err, got)
		}
	}
}
