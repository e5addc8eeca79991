package definitions

import (
	"writ/base/format"
	"writ/base/format/former"
	nodev1 "writ/proto/writ/node/v1"
)

// Legacy reports whether the named sink or source uses the default settings of the formats before
// [former.SafeDefaults]. For a name that is not defined, the answer applies to a definition created now.
func Legacy(s *nodev1.MetaState, class nodev1.Definition_Class, name string) bool {
	return createdFormat(s, (*stored(s, class))[name]) < former.SafeDefaults
}

// createdFormat returns the format in which a definition was created, or in which one is created now if existing
// is nil. Formats before 4 do not record it, so the result is 0 for them.
func createdFormat(s *nodev1.MetaState, existing *nodev1.Definition) uint32 {
	if existing != nil {
		return existing.GetCreatedFormat()
	}
	return max(s.GetActiveFormat(), format.Oldest)
}
