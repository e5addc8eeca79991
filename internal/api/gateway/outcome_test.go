package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/model"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

// info reads what a client's program sees of an error.
func info(err error) (code codes.Code, reason string, details map[string]string, retry time.Duration) {
	st := status.Convert(err)
	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			if d.GetDomain() == "writ" {
				reason, details = d.GetReason(), d.GetMetadata()
			}
		case *errdetails.RetryInfo:
			retry = d.GetRetryDelay().AsDuration()
		}
	}
	return st.Code(), reason, details, retry
}

// TestOutcomeTable reads every row as a client does, through a real connection.
func TestOutcomeTable(t *testing.T) {
	t.Parallel()
	tests := []struct {
		reason  model.Reason
		code    codes.Code
		retries bool
	}{
		{model.Invalid, codes.InvalidArgument, false},
		{model.TooLarge, codes.InvalidArgument, false},
		{model.KeyReused, codes.Aborted, false},
		{model.VersionMismatch, codes.Aborted, false},
		{model.Cancelled, codes.FailedPrecondition, false},
		{model.Unauthenticated, codes.Unauthenticated, false},
		{model.Denied, codes.PermissionDenied, false},
		{model.HandlerPanic, codes.Internal, false},
		{model.NotExecuted, codes.Unavailable, true},
		{model.Overloaded, codes.ResourceExhausted, true},
		{model.InFlight, codes.Aborted, true},
		{model.OutcomeUnknown, codes.Unavailable, true},
		{model.Expired, codes.FailedPrecondition, false},
	}
	for _, tt := range tests {
		t.Run(string(tt.reason), func(t *testing.T) {
			inner := model.Errorf(tt.reason, "why %d", 7).With("limit", "9")
			_, client := single(t, fails(fmt.Errorf("wrapped: %w", inner)))
			_, err := client.Submit(ctx(t), deposit("k"))
			code, reason, details, retry := info(err)
			if code != tt.code || reason != string(tt.reason) || status.Convert(err).Message() != "why 7" {
				t.Errorf("got %v %s %q, want %v %s", code, reason, status.Convert(err).Message(), tt.code, tt.reason)
			}
			if details["limit"] != "9" {
				t.Errorf("details %v lack the limit", details)
			}
			if (retry > 0) != tt.retries {
				t.Errorf("retry info %s, want some: %v", retry, tt.retries)
			}
			// And back, as another node reads it.
			var back *model.Error
			if !errors.As(rpc.FromStatus(ctx(t), err, true), &back) || back.Reason != tt.reason || back.Message != "why 7" || back.RetryAfter != retry {
				t.Errorf("back: %+v", back)
			}
		})
	}
}

func TestErrorsWithoutReason(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		err    error
		code   codes.Code
		reason string
	}{
		"deadline in the queue":    {context.DeadlineExceeded, codes.DeadlineExceeded, ""},
		"cancelled":                {fmt.Errorf("forward: %w", context.Canceled), codes.Canceled, ""},
		"a mistake in this node":   {errors.New("secret path /var/lib/writ"), codes.Unavailable, "OUTCOME_UNKNOWN"},
		"a reason from the future": {model.Errorf("NEW_WORD", "x"), codes.Unavailable, "OUTCOME_UNKNOWN"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			_, client := single(t, fails(tt.err))
			_, err := client.Submit(ctx(t), deposit("k"))
			code, reason, _, _ := info(err)
			if code != tt.code || reason != tt.reason {
				t.Errorf("got %v %q, want %v %q", code, reason, tt.code, tt.reason)
			}
			if strings.Contains(err.Error(), "secret") {
				t.Errorf("the text shows internals: %v", err)
			}
		})
	}
	if rpc.ToStatus(nil) != nil || rpc.FromStatus(ctx(t), nil, true) != nil {
		t.Error("no error must stay none")
	}
}

func TestRetryAfterOfTheError(t *testing.T) {
	t.Parallel()
	_, client := single(t, fails(model.Errorf(model.Overloaded, "busy").Retry(3*time.Second)))
	_, err := client.Submit(ctx(t), deposit("k"))
	if _, _, _, retry := info(err); retry != 3*time.Second {
		t.Errorf("retry info %s", retry)
	}
}

// TestLongTexts: whatever a handler or an error says, the code arrives, with the
// 8 KiB of headers that the strictest clients accept.
func TestLongTexts(t *testing.T) {
	t.Parallel()
	const size = 20 << 20
	details := map[string]string{}
	for i := range 500 {
		details[fmt.Sprintf("field-%03d", i)] = strings.Repeat("d", 1000)
	}
	for name, text := range map[string]string{
		"ascii":         strings.Repeat("x", size),
		"three bytes":   strings.Repeat("€", size/3),
		"line feeds":    strings.Repeat("\n", size),
		"percent signs": strings.Repeat("%", size),
		"invalid":       strings.Repeat("\xff", size),
	} {
		t.Run(name, func(t *testing.T) {
			for kind, host := range map[string]*fakeHost{
				"error": fails(&model.Error{Reason: model.TooLarge, Message: text, Details: details}),
				"rejection": rejects(&spb.Status{Code: int32(codes.OutOfRange), Message: text, Details: []*anypb.Any{
					packed(&errdetails.ErrorInfo{Reason: strings.Repeat("R", 10_000), Domain: "writ"}),
					packed(&errdetails.DebugInfo{Detail: strings.Repeat("D", 1<<20)}),
				}}),
			} {
				c, _ := single(t, host)
				strict := writv1.NewEntityServiceClient(dial(t, c.table.addresses["n1"], maxHeaders(8<<10)))
				_, err := strict.Submit(ctx(t), deposit("k"))
				code, reason, _, _ := info(err)
				want := codes.InvalidArgument
				if kind == "rejection" {
					want = codes.OutOfRange
				}
				if code != want || reason == "" {
					t.Errorf("%s: got %v %q: %.100v", kind, code, reason, err)
				}
				if n := len(status.Convert(err).Message()); n > 2048 || n < 1300 && name != "invalid" {
					t.Errorf("%s: text has %d bytes", kind, n)
				}
			}
		})
	}
}
