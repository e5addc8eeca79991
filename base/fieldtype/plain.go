package fieldtype

import (
	"cmp"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
)

// maxExponent is the largest exponent that is written out. It limits the length of the result.
const maxExponent = 100

// PlainDecimals returns a read-only view of a message in which the exponents of decimals are written out, so that
// "1.0E+3" becomes "1000".
func PlainDecimals(m proto.Message) proto.Message {
	return (&rewrite{
		covers: func(f field) bool { return f.IsDecimal() || f.desc.Message() != nil },
		text: func(f field, text string) string {
			if f.IsDecimal() {
				return plainDecimal(text)
			}
			return text
		},
	}).apply(m)
}

// plainDecimal keeps the digits after the point, because they are part of the precision.
func plainDecimal(text string) string {
	number, power, _ := strings.Cut(strings.ToLower(readDecimal(text)), "e")
	exponent, err := strconv.Atoi(power)
	if err != nil || exponent > maxExponent || exponent < -maxExponent {
		return text
	}
	unsigned := strings.TrimPrefix(number, "-")
	sign := strings.TrimSuffix(number, unsigned)
	whole, fraction, _ := strings.Cut(unsigned, ".")
	digits := strings.Repeat("0", max(-exponent, 0)) + whole + fraction + strings.Repeat("0", max(exponent-len(fraction), 0))
	point := len(whole) + max(exponent, 0)
	return sign + cmp.Or(strings.TrimLeft(digits[:point], "0"), "0") + strings.TrimSuffix("."+digits[point:], ".")
}
