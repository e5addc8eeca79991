package rpc

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// These constants limit the size of an error. An error travels in HTTP/2 trailers, which hold its text twice:
// percent-encoded, and in base64 together with the details. The limits keep the total below the 8 KiB that
// the strictest clients accept. Those clients would see a longer error as a broken stream, and retry forever.
const (
	maxTextBytes        = 2 << 10
	maxEncodedTextBytes = 4 << 10

	maxDetails       = 16
	detailNameBytes  = 64
	detailValueBytes = 256
	detailsBytes     = 768

	reasonBytes = 64
)

const ellipsis = "…"

// truncateText returns s as a valid status message: UTF-8, at most 2 KiB, and at most 4 KiB when
// percent-encoded. It cuts between runes.
func truncateText(s string) string { return fitHeader(s, maxTextBytes, maxEncodedTextBytes) }

// ShortText truncates s to limit bytes of valid UTF-8, so that an error can quote it.
func ShortText(s string, limit int) string { return fitHeader(s, limit, 3*limit) }

// fitHeader truncates s so that it has at most limit bytes, and at most encodedLimit bytes when
// percent-encoded. A truncated result ends with an ellipsis.
func fitHeader(s string, limit, encodedLimit int) string {
	long := len(s) > limit+utf8.UTFMax
	if long {
		// Cut first, to avoid validating megabytes that will be dropped.
		s = s[:limit+utf8.UTFMax]
	}
	s = strings.ToValidUTF8(s, "?")
	mark := encodedLen(ellipsis)
	encoded, end := 0, 0 // s[:end] is the longest prefix so far that leaves space for the ellipsis
	for i, r := range s {
		size := utf8.RuneLen(r)
		encoded += encodedLen(s[i : i+size])
		if i+size > limit || encoded > encodedLimit {
			return s[:end] + ellipsis
		}
		if i+size+len(ellipsis) <= limit && encoded+mark <= encodedLimit {
			end = i + size
		}
	}
	// What is left of s fits. But if s was cut before the loop, text is missing, so the ellipsis is still
	// needed. A string that was cut can fit because replacing its invalid bytes has made it shorter.
	if long {
		return s[:end] + ellipsis
	}
	return s
}

// encodedLen returns the length of s in a grpc-message header.
func encodedLen(s string) int {
	n := 0
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '%' {
			n += 3
		} else {
			n++
		}
	}
	return n
}

// limitDetails returns a copy of an error's details that fits the size limits. It adds entries in the order
// of their names until a limit is reached, so the result is deterministic.
func limitDetails(details map[string]string) map[string]string {
	if len(details) == 0 {
		return nil
	}
	names := make([]string, 0, len(details))
	for name := range details {
		if name != "" && len(name) <= detailNameBytes && utf8.ValidString(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	bounded := make(map[string]string, len(names))
	total := 0
	for _, name := range names {
		value := ShortText(details[name], detailValueBytes)
		total += len(name) + len(value)
		if total > detailsBytes || len(bounded) == maxDetails {
			break
		}
		bounded[name] = value
	}
	return bounded
}
