package clockwatch

import "time"

// Wake ends a suspension of the given duration, during which the machine's monotonic clock stood still.
func (m *Monitor) Wake(after time.Duration) { m.created = m.created.Add(after) }
