package replica

import "testing"

func TestLogBeginsNoLaterThanAfterItsFloor(t *testing.T) {
	t.Parallel()
	noError(t, checkFloor(1, 0))
	noError(t, checkFloor(8, 7))
	if checkFloor(9, 7) == nil {
		t.Error("a log may lack an entry that the state has not stored")
	}
}
