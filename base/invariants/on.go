//go:build writ_invariants

package invariants

// Enabled reports whether this binary checks invariants.
const Enabled = true
