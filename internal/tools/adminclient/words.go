package adminclient

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"writ/base/textutil"
	recordv1 "writ/proto/writ/record/v1"
)

// Flag formats a flag and its value for a command that an operator is told to type. A value that begins with a
// hyphen is attached, or it would be read as another flag.
func Flag(name, value string) string {
	if value != "" && value[0] == '-' {
		return name + "=" + ShellWord(value)
	}
	return name + " " + ShellWord(value)
}

// ShellWord quotes an argument of a command that an operator is told to type.
func ShellWord(text string) string { return textutil.NativeShell().Word(text) }

// NameOf formats an entity as KIND/ID.
func NameOf(r *recordv1.Ref) string { return r.GetKind() + "/" + r.GetId() }

var grpcWrapping = regexp.MustCompile(`(max retries exhausted: failed after \d+ attempts: )?rpc error: code = \w+ desc = |connection error: desc = "(?:transport: )?([^"]*)"`)

// Plain removes gRPC's boilerplate, such as "rpc error: code = ...", from an error message. It takes a
// string, because an error that a node relays from a peer arrives only as text.
func Plain(text string) string { return grpcWrapping.ReplaceAllString(text, "$2") }

func count[N textutil.Integer](n N, noun string) string { return textutil.Count(n, noun) }

// FirstFew joins the first few items of a list with semicolons, and adds "and N more" for the rest.
func FirstFew(list []string) string {
	const few = 3
	if more := len(list) - few; more > 0 {
		return fmt.Sprintf("%s; and %d more", strings.Join(list[:few], "; "), more)
	}
	return strings.Join(list, "; ")
}

// TimeOf converts Unix nanoseconds. It returns the zero time for 0.
func TimeOf(unixNano int64) time.Time {
	if unixNano == 0 {
		return time.Time{}
	}
	return time.Unix(0, unixNano).UTC()
}

// FormatTime formats a time in Unix nanoseconds. It returns "" for 0.
func FormatTime(unixNano int64, layout string) string {
	if unixNano == 0 {
		return ""
	}
	return TimeOf(unixNano).Format(layout)
}
