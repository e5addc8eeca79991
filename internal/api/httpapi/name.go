package httpapi

import (
	"net/http"
	"strings"
)

// CallName returns the name of the route that a request calls, or "" if there is none. The names form a fixed
// set, so they can be metric labels.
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
		if rest == leadersPath {
			return "routes"
		}
		if rest == batchPath {
			return "batch"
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
