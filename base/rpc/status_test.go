package rpc_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"writ/base/model"
	"writ/base/rpc"
)

func TestFromStatusOfOthers(t *testing.T) {
	t.Parallel()
	unavailable := status.Error(codes.Unavailable, "connection refused")
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	bounded, cancelBounded := context.WithTimeout(t.Context(), time.Hour)
	defer cancelBounded()
	tests := map[string]struct {
		ctx  context.Context //nolint:containedctx // an argument of the test's table
		err  error
		sent bool
		want error
	}{
		"unavailable, not sent": {t.Context(), unavailable, false, &model.Error{Reason: model.NotExecuted}},
		"unavailable, sent":     {t.Context(), unavailable, true, &model.Error{Reason: model.OutcomeUnknown}},
		"deadline of the peer":  {t.Context(), status.Error(codes.DeadlineExceeded, ""), true, &model.Error{Reason: model.OutcomeUnknown}},
		"our deadline there":    {bounded, status.Error(codes.DeadlineExceeded, ""), true, context.DeadlineExceeded},
		"our deadline, unsent":  {bounded, status.Error(codes.DeadlineExceeded, ""), false, &model.Error{Reason: model.NotExecuted}},
		"pool closed":           {t.Context(), status.Error(codes.Canceled, ""), false, &model.Error{Reason: model.NotExecuted}},
		"internal, sent":        {t.Context(), status.Error(codes.Internal, "x"), true, &model.Error{Reason: model.OutcomeUnknown}},
		"not a status":          {t.Context(), errors.New("x"), true, &model.Error{Reason: model.OutcomeUnknown}},
		"caller gone":           {gone, status.Error(codes.Canceled, ""), true, context.Canceled},
		"another domain":        {t.Context(), withInfo(codes.InvalidArgument, "INVALID", "example.com"), true, &model.Error{Reason: model.OutcomeUnknown}},
		"a newer reason":        {t.Context(), withInfo(codes.InvalidArgument, "NEW_WORD", "writ"), true, &model.Error{Reason: model.OutcomeUnknown}},
		"ours":                  {t.Context(), withInfo(codes.Unavailable, "NOT_EXECUTED", "writ"), true, &model.Error{Reason: model.NotExecuted}},
		"ours, caller gone":     {gone, withInfo(codes.Unavailable, "NOT_EXECUTED", "writ"), true, &model.Error{Reason: model.NotExecuted}},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			got := rpc.FromStatus(tt.ctx, tt.err, tt.sent)
			if model.ReasonOf(got) != model.ReasonOf(tt.want) || model.ReasonOf(tt.want) == "" && !errors.Is(got, tt.want) {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}

func withInfo(code codes.Code, reason, domain string) error {
	st, err := status.New(code, "text").WithDetails(&errdetails.ErrorInfo{Reason: reason, Domain: domain})
	if err != nil {
		return err
	}
	return st.Err()
}

// FuzzFromStatus: whatever another node sends, the result is an error of this
// process within the bounds, and turning it back and forth changes nothing.
func FuzzFromStatus(f *testing.F) {
	seed, err := proto.Marshal(status.Convert(rpc.ToStatus(model.Errorf(model.NotExecuted, "no leader").With("leader", "n2"))).Proto())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed, true)
	f.Add([]byte{}, false)
	retry, err := proto.Marshal(&spb.Status{Code: 14, Details: []*anypb.Any{pack(f, &errdetails.RetryInfo{RetryDelay: &durationpb.Duration{Seconds: -1 << 62}})}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(retry, true)
	f.Fuzz(func(t *testing.T, data []byte, sent bool) {
		st := &spb.Status{}
		if proto.Unmarshal(data, st) != nil || st.GetCode() == 0 {
			return
		}
		var first, second *model.Error
		if !errors.As(rpc.FromStatus(t.Context(), status.ErrorProto(st), sent), &first) {
			t.Fatal("not an entity error")
		}
		if len(first.Message) > 3<<10 || len(first.Details) > 16 || first.RetryAfter < 0 {
			t.Fatalf("out of bounds: %+v", first)
		}
		wire := rpc.ToStatus(first)
		if !errors.As(rpc.FromStatus(t.Context(), wire, sent), &second) {
			t.Fatal("not an entity error")
		}
		if diff := cmp.Diff(wire.Error(), rpc.ToStatus(second).Error()); diff != "" || first.Reason != second.Reason {
			t.Fatalf("changed on the way back: %s", diff)
		}
	})
}

func pack(tb testing.TB, m proto.Message) *anypb.Any {
	tb.Helper()
	packed, err := anypb.New(m)
	if err != nil {
		tb.Fatal(err)
	}
	return packed
}
