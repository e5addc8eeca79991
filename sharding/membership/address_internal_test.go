package membership

import (
	"net/netip"
	"strings"
	"testing"
)

func TestOnlyANewAddressReplacesTheChosenOne(t *testing.T) {
	parse := func(list string) (all []netip.Addr) {
		for text := range strings.FieldsSeq(list) {
			all = append(all, netip.MustParseAddr(text))
		}
		return all
	}
	before := parse("10.0.0.2 172.17.0.1")
	for now, want := range map[string]bool{
		"10.0.0.2 10.0.0.3": false, "": false, "172.17.0.1": false, "fd00::1": false, "172.17.0.1 10.0.0.3": true,
	} {
		if _, moved := replacement(before[0], before, parse(now)); moved != want {
			t.Errorf("with the addresses %q, moved is %v", now, moved)
		}
	}
}
