package entityext

// SetTraceparent sets the trace context that the handler with the given *entity.Context sees.
func SetTraceparent[C any](c *C, traceparent string) {
	if traceparent != "" {
		Internals(c).(interface{ SetTraceparent(string) }).SetTraceparent(traceparent)
	}
}
