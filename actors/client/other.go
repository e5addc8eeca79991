package client

import (
	"fmt"
	"net/http"
	"regexp"
	"strconv"

	"google.golang.org/grpc/codes"
)

// These match gRPC's error messages for a response that is not gRPC.
var (
	httpAnswer = regexp.MustCompile(`unexpected HTTP status code received from server: (\d+)`)
	httpType   = regexp.MustCompile(`unexpected content-type "([^";]*)`)
)

// judgeOther judges the answer of a proxy, or of a server that is no node at all, by
// what it is: gRPC's code for it says less. It puts the cause into the message.
func judgeOther(e *Error, sent bool) (v retryDecision, ok bool) {
	found := httpAnswer.FindStringSubmatch(e.Message)
	if found == nil {
		return retryDecision{}, false
	}
	code, _ := strconv.Atoi(found[1])
	return judgeHTTP(e, code, sent), true
}

// judgeHTTP judges by the status: Writ itself answers 200 to everything.
func judgeHTTP(e *Error, code int, sent bool) retryDecision {
	said := fmt.Sprintf("HTTP %d %s", code, http.StatusText(code))
	switch {
	case code == http.StatusRequestEntityTooLarge:
		e.Reason, e.Code = ReasonTooLarge, codes.InvalidArgument
		e.Message = "a proxy refuses a request of this size (" + said + "): raise its limit, or send less"
		return retryDecision{}
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		e.Message = "a proxy refuses the call (" + said + ")"
		return retryDecision{}
	case code == http.StatusTooManyRequests:
		e.Message = "a proxy is rate limiting calls (" + said + ")"
		return retryDecision{again: true}
	case code == http.StatusRequestTimeout, code >= http.StatusInternalServerError:
		e.Message = "a proxy got no response from a node (" + said + ")"
		return retryDecision{again: true, unknown: sent, link: true}
	case code >= http.StatusMultipleChoices:
		e.Message = "the server is not a Writ node or a proxy for one (" + said + ")"
		return retryDecision{again: true, link: true, foreign: true}
	}
	kind := "no gRPC"
	if found := httpType.FindStringSubmatch(e.Message); found != nil {
		kind = found[1]
	}
	e.Message = "the server is not a Writ node: it sends " + kind + " (" + said + ")"
	// A page instead of an answer may still have a node behind it.
	return retryDecision{again: true, unknown: sent, link: true, foreign: true}
}
