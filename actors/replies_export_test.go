package actors

// ReplyWaits is the number of calls that wait for a deferred reply.
func (r *Runtime) ReplyWaits() int64 { return r.replyWaits.items.Load() }
