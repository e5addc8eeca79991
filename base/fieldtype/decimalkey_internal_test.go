package fieldtype

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestDecimalKeysSortAsNumbers(t *testing.T) {
	const seed = 1
	t.Log("seed", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	pick := func(texts ...string) string { return texts[r.IntN(len(texts))] }
	draw := func() string {
		return fmt.Sprint(pick("", "-"), r.IntN(12), pick("", ".0", ".5", ".50", ".05", ".59"), pick("", "", "E+1", "e-1", "e60", "e-60"))
	}
	number := func(text string) *big.Rat {
		n, _ := new(big.Rat).SetString(text)
		return n
	}
	for range 5000 {
		a, b := draw(), draw()
		if strings.Compare(decimalKey(a), decimalKey(b)) != number(a).Cmp(number(b)) || number(decimalOfKey(decimalKey(a))).Cmp(number(a)) != 0 {
			t.Fatalf("%s has the key %s, which reads as %s, and %s has %s", a, decimalKey(a), decimalOfKey(decimalKey(a)), b, decimalKey(b))
		}
	}
}
