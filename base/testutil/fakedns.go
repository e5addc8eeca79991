package testutil

import (
	"context"
	"net"
	"net/netip"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// This file lets a test choose the addresses of all names.

// ServeDNS replaces the process's name server until the test ends. It answers each question with the result of the function.
func ServeDNS(tb testing.TB, addresses func() []string) {
	tb.Helper()
	resolver := net.DefaultResolver
	tb.Cleanup(func() { net.DefaultResolver = resolver })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer func() { _ = far.Close() }()
			question := make([]byte, 1500)
			n, _ := far.Read(question)
			var m dnsmessage.Message
			if n < 2 || m.Unpack(question[2:n]) != nil {
				return
			}
			m.Response, m.Authoritative, m.Additionals = true, true, nil
			for _, text := range addresses() {
				header := dnsmessage.ResourceHeader{Name: m.Questions[0].Name, Class: dnsmessage.ClassINET}
				if ip := netip.MustParseAddr(text); ip.Is4() && m.Questions[0].Type == dnsmessage.TypeA {
					m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: ip.As4()}})
				} else if ip.Is6() && m.Questions[0].Type == dnsmessage.TypeAAAA {
					m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AAAAResource{AAAA: ip.As16()}})
				}
			}
			answer, _ := m.Pack()
			_, _ = far.Write(append([]byte{byte(len(answer) >> 8), byte(len(answer))}, answer...))
		}()
		return near, nil
	}}
}
