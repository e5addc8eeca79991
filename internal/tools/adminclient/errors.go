package adminclient

import (
	"context"
	"errors"
	"io"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/client"
	"writ/base/rpc"
	"writ/base/textutil"
)

// callError is the error of a call, with a text for the command line.
type callError struct {
	text string
	err  error
}

func (e *callError) Error() string { return e.text }

func (e *callError) Unwrap() error { return e.err }

// GRPCStatus returns the wrapped error's status, with its message replaced by the readable text.
func (e *callError) GRPCStatus() *status.Status {
	st := status.Convert(e.err).Proto()
	st.Message = e.text
	return status.FromProto(st)
}

// WithText gives err another text. Its type, code and details stay available.
func WithText(err error, text string) error { return &callError{text: text, err: err} }

// Readable rewords an error of gRPC or of package actors/client for the command line, and returns any other
// error unchanged. The text is for display only. To act on an error, use [Unreachable] or [ReasonOf].
func Readable(err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	if _, done := errors.AsType[*callError](err); done {
		return err
	}
	if e, ok := errors.AsType[*client.Error](err); ok {
		own := *e
		own.Message = textutil.OneLine(reword(e.Message)) // it may quote a command's fields
		if e.Reason == "" {                               // the text would start with the gRPC code
			return WithText(err, own.Message)
		}
		return WithText(err, own.Error())
	}
	var of interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &of) {
		return err
	}
	return WithText(err, reword(of.GRPCStatus().Message()))
}

func reword(message string) string {
	if strings.HasPrefix(message, "unknown method ") { // from gRPC, in the node that was asked or in the one that decides
		message = "a node runs an earlier release that lacks this operation, so finish the upgrade first: " + message
	}
	return withFlagHints(strings.NewReplacer(
		"last answer: "+codes.Unavailable.String()+": ", "last answer: ",
		context.DeadlineExceeded.Error(), "timed out",
		context.Canceled.Error(), "interrupted",
	).Replace(Plain(message)))
}

// withFlagHints extends an error message with the command-line flags that fix the problem.
func withFlagHints(message string) string {
	return strings.NewReplacer(
		`send the metadata "authorization: Bearer TOKEN"`, "give --token, or set WRIT_TOKEN",
		"requires TLS", "requires TLS: give --tls, or --ca FILE (WRIT_CA)",
	).Replace(message)
}

// ReasonOf returns the reason that a node has attached to a status, or "" if there is none.
func ReasonOf(st *status.Status) string {
	for _, d := range st.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetDomain() == rpc.ErrorDomain {
			return info.GetReason()
		}
	}
	return ""
}

// isNoLane reports whether err says that a lane does not exist. One that was just listed may have been removed.
func isNoLane(err error) bool { return hasDetail(err, rpc.NoLaneDetail) }

func hasDetail(err error, key string) bool {
	return rpc.ErrorInfo(status.Convert(err).Proto()).GetMetadata()[key] != ""
}

// Unreachable reports whether err means that no node has answered.
func Unreachable(err error) bool {
	st := status.Convert(err)
	return (st.Code() == codes.Unavailable || st.Code() == codes.DeadlineExceeded) && ReasonOf(st) == ""
}

// Unavailable reports whether err means that no node has answered, or that the nodes cannot serve a call just now.
// Such an error says nothing about the call's content.
func Unavailable(err error) bool {
	return Unreachable(err) || ReasonOf(status.Convert(err)) == client.ReasonNotExecuted
}
