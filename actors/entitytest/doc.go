// Package entitytest runs tests of kinds in milliseconds, with all the checks that a real node makes.
//
//	func TestUnpaidOrderEnds(t *testing.T) {
//		entitytest.Explore(t, shop.Kinds, func(t *testing.T, w *entitytest.World) {
//			entitytest.Call(t, w.Client(), shop.Place, "o1", &shopv1.Place{…})
//			w.Advance(15 * time.Minute)
//			if o := entitytest.Get(t, w.Client(), shop.Orders, "o1"); !o.GetCancelled() {
//				t.Errorf("the order is %v", o)
//			}
//		})
//	}
//
// A [World] is the real client, gateway, runtime and store of one shard. Only
// Raft and the network are replaced, by a scheduler that does one thing at a
// time. For real nodes there is package nodetest.
//
// # Faults
//
// Faults that a node would only log fail the test, with their cause: a handler that panics or produces
// invalid output, an event that is rejected or has no handler, and a timer that fails. A node tries an event
// eight times before it parks the lane; a world parks it at once. When the test returns, the world delivers
// the remaining events, resends all events and commands to check that duplicates have no effect, and audits
// its store. A timer whose command is rejected is a fault too.
//
// # Time
//
// The test runs in a bubble of [testing/synctest], whose virtual clock starts at midnight UTC on 1 January
// 2000. [World.Advance] moves the clock. The clock also moves while the test waits: delivering an event takes
// some milliseconds, and so does a call in the shuffled runs of [Explore]. As on a cluster, a call returns
// before the events that it emitted have arrived. To wait for them, use [World.Quiesce] or client.Await.
//
// Inside the test's function do not call t.Run, t.Parallel or synctest.Wait,
// and use no network.
package entitytest
