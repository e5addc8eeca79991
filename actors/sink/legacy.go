package sink

import (
	"writ/base/format/former"
	"writ/connectors"
)

// keepFormerDefaults gives the connector of a sink that was defined before format 4 the default settings of that
// time.
func (k *sink) keepFormerDefaults() {
	if legacy, ok := k.out.(connectors.Legacy); ok && k.stored.GetCreatedFormat() < former.SafeDefaults {
		k.warnings = legacy.UseLegacyDefaults()
	}
}

// formerDigest returns a hash of the request that sends the event e, and of all the connector's settings.
func (k *sink) formerDigest(e *connectors.Event) []byte { return k.hash(k.settings, e) }
