package httpapi

import (
	"net/http"
	"strings"
)

// CallName says which call a request is, by a word of a closed list; "" if it is none.
func CallName(r *http.Request) string {
	switch first, rest := splitPath(r); first {
	case "in":
		return "webhook"
	case "console":
		return "console"
	case "v1":
		if rest == "openapi.json" {
			return "openapi"
		}
		if r.Method == http.MethodGet && !strings.Contains(rest, "/") {
			kind, _, _ := strings.Cut(rest, ":")
			for _, rt := range kindRoutes() {
				if kind+rt.suffix == rest {
					return rt.name
				}
			}
		}
		if rt, _, found := findRoute(rest); found && rt.method == r.Method {
			return rt.name
		}
	}
	return ""
}
