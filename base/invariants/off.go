//go:build !selfcheck

package invariants

// Enabled reports whether this binary checks invariants.
const Enabled = false
