package gate

import (
	"writ/base/fair"
	"writ/base/model"
)

// Hold sets aside the memory of a request whose commands are then admitted one by one. The request counts as no
// call, and gets only a part of the tenant's share, so that it cannot lock out its own commands.
func (a *Gate) Hold(tenant string, bytes int64) (release func(), err error) {
	if 2*bytes > a.maxBytes { // no retry would help
		return nil, model.OverLimit("batch, counted twice,", "gateway.InFlightBytes", int(2*bytes), int(a.maxBytes))
	}
	share := float64(fair.TenantFactor)
	if a.credentials.Shared(tenant) {
		share = a.byteShare
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	t, free := a.tenant(tenant), a.maxBytes-a.total.bytes
	switch {
	case 2*bytes > free:
		err = a.errBytes()
	case fair.Exceeds(t.bytes, free, share/waitFactor):
		err = errShare("gateway.InFlightBytes", a.maxBytes, tenant, "bytes of "+a.what)
	}
	if err != nil {
		t.refused++
		return nil, err
	}
	a.total.bytes += bytes
	t.bytes += bytes
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.total.bytes -= bytes
		t.bytes -= bytes
	}, nil
}
