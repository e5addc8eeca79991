package record

// This file marks the events and timers that result from one command, so that "writ explain" can tell them from those
// of other commands. No decision depends on a mark.
//
// A mark holds a 48-bit hash of the command and the number of a step. The command's own events are step 1, and the
// events of their handlers are step 2. The mark 0 belongs to no command.

// MaxChainStep is the number that all later steps share.
const MaxChainStep = 0xff

// ChainMark returns the mark of the first step of a command. The time is that of its stored key.
func ChainMark(kind, id, key string, acceptedAt int64) uint64 {
	const offset, prime = 14695981039346656037, 1099511628211 // FNV-1a
	sum := (offset ^ uint64(acceptedAt)) * prime
	for _, text := range [...]string{kind, id, key} {
		for i := range len(text) {
			sum = (sum ^ uint64(text[i])) * prime
		}
		sum = (sum ^ uint64(len(text))) * prime
	}
	return (sum^sum>>48)<<16>>8 | 1
}

// NextMark returns the mark of the following step.
func NextMark(mark uint64) uint64 {
	if mark == 0 || ChainStep(mark) == MaxChainStep {
		return mark
	}
	return mark + 1
}

// ChainStep returns the number of a mark's step.
func ChainStep(mark uint64) int { return int(mark & MaxChainStep) }

// SameChain reports whether two marks belong to the same command.
func SameChain(a, b uint64) bool { return a != 0 && b != 0 && a|MaxChainStep == b|MaxChainStep }
