package httpapi

import "net/http"

// CallName says which call a request is, by a word of a closed list; "" if it is none.
func CallName(r *http.Request) string {
	switch first, rest := splitPath(r); first {
	case "in":
		return "webhook"
	case "v1":
		if rt, _, found := findRoute(rest); found && rt.method == r.Method {
			return rt.name
		}
	}
	return ""
}
