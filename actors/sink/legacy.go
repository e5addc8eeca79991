package sink

import (
	"writ/connectors"
	"writ/internal/base/entityext"
	"writ/internal/base/format"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// keepFormerDefaults gives the connector of a sink that was defined before format 4 the default settings of that
// time.
func (k *sink) keepFormerDefaults() {
	if legacy, ok := k.out.(connectors.Legacy); ok && k.stored.GetCreatedFormat() < format.SafeDefaults {
		k.warnings = legacy.UseLegacyDefaults()
	}
}

// hashesAllSettings reports whether new calls store [sink.formerDigest], as they do before format 7. Any change of
// a setting then counts as a change of the receiver.
func hashesAllSettings(state *nodev1.MetaState) bool {
	return state.GetActiveFormat() < format.CallControl
}

// formerDigest returns a hash of the request that sends the event e, and of all the connector's settings.
func (k *sink) formerDigest(e *connectors.Event) []byte { return k.hash(k.settings, e) }

// forgetRepetitions clears what a verdict has just set in Call.Repeated, if the format is before 8.
func forgetRepetitions(l *sinkv1.Ledger, state *nodev1.MetaState) {
	for _, call := range l.GetPending() {
		if call.GetRepeated() && state.GetActiveFormat() < format.RepeatedCalls {
			call.Repeated = false
		}
	}
}

// takesPolls reports whether relays poll for queued calls. Before format 9, they send the event again after each report.
func takesPolls(state *nodev1.MetaState) bool { return state.GetActiveFormat() >= format.LargeMessages }

// maxSuppliedReply returns the limit on the bytes of a reply that an operator supplies, which is lower before format 9.
func maxSuppliedReply(state *nodev1.MetaState) int {
	if state.GetActiveFormat() < format.LargeMessages {
		return 64 << 10
	}
	return entityext.MaxMessage
}
