package textutil

import "fmt"

// Integer is the type of a count.
type Integer interface {
	int | int64 | uint32 | uint64
}

// Count formats n with a noun that forms its plural with "s": "1 node", "3 nodes".
func Count[N Integer](n N, noun string) string { return Plural(n, noun, noun+"s") }

// Plural formats n with the singular or the plural form.
func Plural[N Integer](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprintf("%d %s", n, many)
}
