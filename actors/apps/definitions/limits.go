package definitions

import (
	"writ/base/problem"
	nodev1 "writ/proto/writ/node/v1"
)

// These limits keep the meta group's state small, because it contains all definitions.
const (
	maxSinks   = 2000
	maxSources = 100
	// maxText limits one definition, and maxTexts all of one class.
	maxText  = 16 << 10
	maxTexts = 2 << 20
)

const tooMany = "there would be %d %ss, and the limit is %d: remove one"

// CheckCount returns an error unless a number of further sinks or sources can be defined.
func CheckCount(s *nodev1.MetaState, class nodev1.Definition_Class, further int) error {
	count, limit := len(*stored(s, class))+further, maxSinks
	if class == nodev1.Definition_SOURCE {
		limit = maxSources
	}
	if count > limit {
		return problem.OverLimit(tooMany, count, Noun(class), limit)
	}
	return nil
}

// checkLimits returns an error unless the definitions can replace those of their class.
func checkLimits(s *nodev1.MetaState, class nodev1.Definition_Class, next map[string]*nodev1.Definition) error {
	size := 0
	for _, d := range next {
		size += len(d.GetJson())
	}
	if size > maxTexts {
		return problem.OverLimit("the definitions of all %ss would have %d bytes, and the limit is %d: remove or shorten some", Noun(class), size, maxTexts)
	}
	return CheckCount(s, class, len(next)-len(*stored(s, class)))
}
