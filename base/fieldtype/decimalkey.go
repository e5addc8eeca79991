package fieldtype

import (
	"strconv"
	"strings"
)

// A decimal's key is its sign, its magnitude and its significant digits. For a negative number, the magnitude and
// the digits are inverted, and a final character that sorts after all digits puts -1.5 before -1.
const (
	negative, zero, positive = "n", "o", "p"
	endOfNegative            = "~"
	// maxDigits keeps a key within the length up to which an index sorts values.
	maxDigits = 200
	// maxZeros is the number of zeros beyond which a decimal is written with an exponent.
	maxZeros = 40
)

// decimalKey returns the key of a decimal in its usual spelling. Equal numbers, such as 9.9 and 9.90, have one key.
func decimalKey(text string) string {
	text, isNegative := strings.CutPrefix(strings.ToLower(text), "-")
	text, exponent, _ := strings.Cut(text, "e")
	whole, fraction, _ := strings.Cut(text, ".")
	digits := strings.TrimLeft(whole+fraction, "0")
	point, _ := strconv.ParseInt(exponent, 10, 64) // 0 if there is no exponent
	point += int64(len(digits) - len(fraction))
	digits = strings.TrimRight(digits[:min(len(digits), maxDigits)], "0")
	switch {
	case digits == "":
		return zero
	case isNegative:
		return negative + signedKey(-point) + inverted(digits) + endOfNegative
	}
	return positive + signedKey(point) + digits
}

func inverted(digits string) string {
	return strings.Map(func(r rune) rune { return '0' + '9' - r }, digits)
}

// decimalOfKey is the inverse of decimalKey.
func decimalOfKey(k string) string {
	const digitsAt = 17
	if len(k) <= digitsAt {
		return "0"
	}
	n, _ := strconv.ParseUint(k[1:digitsAt], 16, 64)
	sign, point, digits := "", int64(n^signBit), k[digitsAt:]
	if strings.HasPrefix(k, negative) {
		sign, point, digits = "-", -point, inverted(strings.TrimSuffix(digits, endOfNegative))
	}
	switch zeros := point - int64(len(digits)); {
	case zeros > maxZeros || point < -maxZeros:
		return sign + digits + "e" + strconv.FormatInt(zeros, 10)
	case zeros >= 0:
		return sign + digits + strings.Repeat("0", int(zeros))
	case point > 0:
		return sign + digits[:point] + "." + digits[point:]
	}
	return sign + "0." + strings.Repeat("0", int(-point)) + digits
}
