// Package nodetest runs real nodes in the process of a test: Raft, gossip, gRPC and files, on
// free ports of the loopback interface, under Linux and macOS.
//
//	c := nodetest.Start(t, 3, shop.Kinds)
//	entitytest.Call(t, c.Client(), shop.Place, "o1", &shopv1.Place{…})
//	c.Kill("n2")
//	entitytest.Call(t, c.Client(), shop.Pay, "o1", &shopv1.Pay{})
//	c.Restart("n2")
//	c.Audit()
//
// Time is real here, and a start takes seconds. Package entitytest is for the many quick tests.
package nodetest
