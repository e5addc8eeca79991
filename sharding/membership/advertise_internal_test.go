package membership

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
)

func TestChoiceOfTheAddress(t *testing.T) {
	const public, bridge, lan = "198.51.100.2", "172.17.0.1", "10.0.0.2"
	ip := netip.MustParseAddr
	names := map[string]string{"host1": "127.0.1.1", "host2": "198.51.100.3", "six": "2001:db8::3"}
	m := machine{
		interfaces: map[netip.Addr]string{
			ip(public): "eth0", ip("2001:db8::2"): "eth0", ip(lan): "br0", ip(bridge): "docker0", ip("172.18.0.1"): "br-0123456789ab",
		},
		resolve: func(_ context.Context, host string) ([]netip.Addr, error) {
			found, err := netip.ParseAddr(cmp.Or(names[host], host))
			if err != nil {
				return nil, errors.New("no such host")
			}
			return []netip.Addr{found}, nil
		},
	}
	m.source = func(to netip.Addr) (netip.Addr, bool) {
		for own := range m.interfaces {
			if netip.PrefixFrom(own, 16).Contains(to) {
				return own, true
			}
		}
		return ip(public), true
	}
	for name, c := range map[string]struct{ private, bind, advertise, seeds, want string }{
		"beside Docker":             {private: bridge, seeds: "host1 unknown host2", want: public},
		"beside Docker, with IPv6":  {private: bridge, seeds: "six", want: "2001:db8::2"},
		"a name on loopback":        {advertise: "host1", seeds: "host1 host2", want: public},
		"and a listen address":      {advertise: "host1", bind: lan, seeds: "host2", want: lan},
		"and a container as a seed": {advertise: "host1", seeds: "172.17.0.2", want: bridge},

		"another private network":       {private: lan, seeds: "host2", want: lan},
		"no seeds":                      {private: bridge, want: bridge},
		"seeds in containers":           {private: bridge, seeds: "172.17.0.2 172.18.0.2", want: bridge},
		"seeds on this machine":         {private: bridge, seeds: "host1 127.0.0.1 " + public, want: bridge},
		"a name, and seeds on loopback": {advertise: "host1", seeds: "host1 " + lan, want: "127.0.1.1"},
		"seeds that do not resolve":     {private: bridge, seeds: "unknown", want: bridge},
		"a literal":                     {advertise: "127.0.0.1", seeds: "host2", want: "127.0.0.1"},
		"a literal on the bridge":       {advertise: bridge, seeds: "host2", want: bridge},
		"a listen address":              {bind: bridge, seeds: "host2", want: bridge},
		"a listen name":                 {bind: "host1", seeds: "host2", want: "127.0.1.1"},
		"a name, listening on loopback": {advertise: "host1", bind: "127.0.1.1", seeds: "host2", want: "127.0.1.1"},
	} {
		m.private = func() (string, error) { return c.private, nil }
		config := Config{Bind: c.bind + ":7402"}
		if c.advertise != "" {
			config.Advertise = c.advertise + ":7402"
		}
		for seed := range strings.FieldsSeq(c.seeds) {
			config.Join = append(config.Join, seed+":7402")
		}
		if got, err := m.choose(t.Context(), config); err != nil || got.ip != ip(c.want) {
			t.Errorf("%s: got %+v, %v, want %s", name, got, err, c.want)
		}
	}
	if _, err := m.choose(t.Context(), Config{Bind: ":7402", Advertise: "unknown:7402"}); err == nil || !strings.Contains(err.Error(), "--advertise") {
		t.Errorf("a name that does not resolve: %v", err)
	}
}
