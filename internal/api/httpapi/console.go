package httpapi

import (
	"net/http"
)

// console serves the paths under /console/. The console shows entities, so it is available only on a port
// that serves the client API. It accepts the same host names as that API.
func (a *API) console(w http.ResponseWriter, r *http.Request, p Port) {
	if !p.Commands {
		http.Error(w, "The console is served with the HTTP API, which this port does not serve: start the node with --tokens or --http-api on, or use the address given in --http-api.", http.StatusNotFound)
		return
	}
	a.serve(w, r, func(r *http.Request) error {
		err := a.cfg.Browsers.admitHost(r)
		if _, id, unknown := a.cfg.Service.Authenticate(r.Context(), r.Header.Values); err == nil && unknown == nil {
			// If the request has a valid token, attribute the connection to that caller, for the connection
			// limits. A missing token is not an error here: the page itself needs none, and the console
			// checks the token when the page requests data.
			err = connOf(r).Assign(id)
		}
		if err == nil {
			a.cfg.Console.ServeHTTP(w, r)
		}
		return err
	})
}
