package httpapi

import (
	"net/http"
	"net/url"
	"strconv"

	"writ/actors/entity"
)

// routeHeader, with any value, asks which node leads the request's entity. The response's header of the same name
// has four words, percent-encoded: this node, the leader, the tenant, and the number of equal hash ranges. All
// entities in one range have the same leader.
const routeHeader = "Writ-Route"

func (a *API) tellRoute(w http.ResponseWriter, r *http.Request, ref entity.Ref) {
	if r.Header[routeHeader] == nil {
		return
	}
	if node, leader, ranges := a.cfg.Service.Locate(ref); leader != "" {
		w.Header().Set(routeHeader, url.PathEscape(node)+" "+url.PathEscape(leader)+" "+url.PathEscape(ref.Tenant)+" "+strconv.Itoa(ranges))
	}
}
