package httpapi

import "net/http"

// leadersPath follows /v1/. No kind's name contains a colon.
const leadersPath = ":routes"

// leaders tells any authenticated caller which node leads each hash range. It gives names and no addresses, because
// those that nodes use among themselves may be unreachable for a client, and must not receive its token.
func (a *API) leaders(w http.ResponseWriter, r *http.Request, tenant string) error {
	if r.Method != http.MethodGet {
		w.Header().Set("Allow", http.MethodGet)
		return invalid(http.StatusMethodNotAllowed, "this path takes GET")
	}
	if _, err := optionsOf(r.URL.RawQuery, nil); err != nil {
		return err
	}
	routes := a.cfg.Service.Routes(tenant)
	write(w, http.StatusOK, object{"node": routes.GetNode(), "tenant": tenant, "leaders": append([]string{}, routes.GetLeaders()...)})
	return nil
}

func leadersOperation() object {
	answer := object{"type": "object", "required": []string{"node", "tenant", "leaders"}, "properties": object{
		"node":   object{"type": "string", "description": "The name of the node that answers."},
		"tenant": object{"type": "string", "description": "The caller's tenant, which is part of an entity's hash."},
		"leaders": object{
			"type": "array", "items": typed("string"),
			"description": "The name of the leader of each of the equally wide hash ranges, or an empty text if it is not known.",
		},
	}}
	return object{
		"operationId": "routes", "summary": "Find each entity's leader, which saves a call one hop", "parameters": sharedParameters(),
		"responses": object{
			"200":     object{"description": "The routes. They may be out of date, and every node accepts every call.", "content": content(plainJSON, answer)},
			"default": object{"description": "A refusal.", "content": content(problemJSON, reference("Problem"))},
		},
	}
}
