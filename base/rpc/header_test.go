package rpc

import "testing"

func TestFolded(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]bool{
		"k1, k1": true, "k1,k1": true, "k1 ,\tk1, k1": true, "a,b, a,b": true, ",": true,
		"k1": false, "": false, "g1, g2": false, "k1,": false, "a,a,b": false, "a,b,a": false, "k1, K1": false,
	} {
		if IsFolded(value) != want {
			t.Errorf("Folded(%q) is %v", value, !want)
		}
	}
}
