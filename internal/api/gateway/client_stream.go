package gateway

import (
	"time"

	"writ/internal/api/route"
	writv1 "writ/proto/writ/v1"
)

// clientStream is what a client's streams of commands and of reads have in common.
type clientStream struct {
	service *EntityService
	// tenant is the caller's tenant when the stream began. It is used only to tell the client which nodes
	// lead the shards and to shed load, never to authorize a call.
	tenant string
}

// shedFor returns an error if the node is too busy for a call, which may name a tenant.
func (c clientStream) shedFor(named *string, ref *writv1.EntityRef, key string, deadline time.Time) error {
	if named != nil && *named != c.tenant { // it has to be authorized first
		return nil
	}
	return c.service.Shed(refOf(c.tenant, ref), key, deadline)
}

func (c clientStream) routesStale() <-chan struct{} {
	if router, ok := c.service.forwarder.(*route.Router); ok {
		return router.Changed()
	}
	return nil
}

func (c clientStream) routes() *writv1.Routes { return c.service.Routes(c.tenant) }

// Routes returns the leader of each hash range for a client of the tenant, or nil if the service has no router.
func (s *EntityService) Routes(tenant string) *writv1.Routes {
	if router, ok := s.forwarder.(*route.Router); ok {
		return router.Routes(tenant)
	}
	return nil
}
