package membership

import (
	"strings"
	"testing"
)

func TestKeysThatDifferAreNamed(t *testing.T) {
	t.Parallel()
	const one, other = "0123456789abcdef", "fedcba9876543210"
	for _, keys := range [][2]string{{one, other}, {one, ""}, {"", one}} {
		c := config(t, "a")
		c.Keys = [][]byte{[]byte(keys[0])}
		a := start(t, c)
		c = config(t, "b", addr(a))
		c.Keys, c.tune = [][]byte{[]byte(keys[1])}, nil
		b := start(t, c)
		settled(t, b)
		for _, voters := range [][]string{nil, {"a", "b"}} {
			if got := b.CutOff(nil, voters); !strings.Contains(got, "key of this node differs from that at "+addr(a)) {
				t.Errorf("keys %q, voters %v: %q", keys, voters, got)
			}
		}
	}
}

func TestWhoIsCutOff(t *testing.T) {
	t.Parallel()
	c := config(t, "a")
	c.tune = nil // nobody is held for dead in haste
	a := start(t, c)
	start(t, config(t, "b", addr(a)))
	await(t, a, "two members", sees(a, "a", "b"))
	for _, x := range []struct{ leaders, voters, want string }{
		{"", "", ""},
		{"a b", "a b c", ""},
		{"a c c", "a b c", "no gossip with c"},
		{"a", "a c d", "no gossip with c, d"},
	} {
		if got, _, _ := strings.Cut(a.CutOff(strings.Fields(x.leaders), strings.Fields(x.voters)), ":"); got != x.want {
			t.Errorf("%+v: %q", x, got)
		}
	}
}

func TestAdvertisedHostHasNoPort(t *testing.T) {
	t.Parallel()
	for advertise, refused := range map[string]bool{"[host1:7402]:7402": true, "host1:7402": false, "[fd00::1]:7402": false} {
		c := config(t, "a")
		c.Advertise = advertise
		if err := c.Validate(); (err != nil) != refused {
			t.Errorf("%s: %v", advertise, err)
		}
	}
}
