package remote

import (
	"math/big"

	"writ/base/model"
)

// readLastPage returns a page with the last entries before the key "to", which is empty for the table's end.
// Tables can only be read forwards, so it searches for the page's first key by bisection.
func readLastPage(tables model.Entries, table, to string, size int) (page, error) {
	// The entries from "low" on do not fit into a page, and those from "high" on do.
	p, err := readPage(tables, table, "", to, size)
	if err != nil || p.to == to {
		return p, err
	}
	prefix, low, high, best := table+"\x00", "", to, page{}
	if to == "" {
		high = lastKey()
	}
	for best.size < size/4 || len(best.entries) == 0 {
		next, err := tables.First(prefix+low+"\x00", prefix+high)
		if err != nil {
			return p, err
		}
		if next == nil { // no key lies between the two
			if len(best.entries) == 0 {
				return readPage(tables, table, low, to, size)
			}
			break
		}
		middle := max(midpoint(low, high), next.Key[len(prefix):])
		if middle >= high {
			middle = next.Key[len(prefix):]
		}
		if p, err = readPage(tables, table, middle, to, size); err != nil {
			return p, err
		}
		if p.to == to {
			high, best = middle, p
		} else {
			low = middle
		}
	}
	return best, nil
}

// lastKey returns a text that is greater than every key of a table.
func lastKey() string {
	key := make([]byte, maxTableKey+1)
	for i := range key {
		key[i] = 0xff
	}
	return string(key)
}

// midpoint returns the mean of two keys, each of which it reads as the digits of a fraction.
func midpoint(a, b string) string {
	digits, sum := make([]byte, max(len(a), len(b))), new(big.Int)
	for _, key := range []string{a, b} {
		clear(digits[copy(digits, key):])
		sum.Add(sum, new(big.Int).SetBytes(digits))
	}
	return string(sum.Rsh(sum, 1).FillBytes(digits))
}
