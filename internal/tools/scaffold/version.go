package scaffold

import (
	"fmt"
	"slices"
	"strings"
)

// IsOlder reports whether version a of Writ comes before version b. A missing or malformed version comes before all
// others. The prereleases of a version come before it, and are not ordered among themselves.
func IsOlder(a, b string) bool { return slices.Compare(versionOrder(a), versionOrder(b)) < 0 }

func versionOrder(version string) []int {
	var major, minor, patch, final int
	if _, err := fmt.Sscanf(version, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return nil
	}
	if !strings.Contains(version, "-") {
		final = 1
	}
	return []int{major, minor, patch, final}
}
