package commandjson

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// ShortName returns the name of a message without its package.
func ShortName(full string) string { return full[strings.LastIndexByte(full, '.')+1:] }

// FullName returns the known message that a name refers to. The name is either a full name, or an unambiguous
// short name in any letter case.
func FullName(name string, known []string) (string, error) {
	if slices.Contains(known, name) {
		return name, nil
	}
	found := slices.DeleteFunc(slices.Clone(known), func(full string) bool { return !strings.EqualFold(ShortName(full), name) })
	switch len(found) {
	case 0:
		return "", fmt.Errorf("%.128q is not registered for this kind; registered: %s", name, cmp.Or(strings.Join(known, ", "), "none"))
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("%q could be %s: give the full name", name, strings.Join(found, " or "))
}
