package boundary

import "testing"

// BenchmarkUnobserved measures all that a command and its event cost in a node without an observer.
func BenchmarkUnobserved(b *testing.B) {
	for b.Loop() {
		Reach(BeforeCommit)
		Reach(BeforeSend)
		Count(Sent, 1)
		Reach(DuringApply)
		Reach(BeforeAck)
	}
}
