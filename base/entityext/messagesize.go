package entityext

import (
	"fmt"

	sinkv1 "writ/proto/writ/sink/v1"
)

// MaxMessage limits the bytes of a saga's command, of each of its requests and signals, and of the reply of an entity or
// a sink to a request.
const MaxMessage = 1 << 20

// CheckUncut returns an error if a part of the reply in a sink's answer is missing.
func CheckUncut(raw *sinkv1.Answer) error {
	switch {
	case !raw.GetCut():
		return nil
	case raw.GetSize() > MaxMessage:
		return fmt.Errorf("the reply is too large: it has %d bytes, and the limit is %d", raw.GetSize(), MaxMessage)
	}
	return fmt.Errorf("the reply is too large or broke off: it was cut after %d bytes, and the limit is %d", len(raw.GetBody()), MaxMessage)
}
