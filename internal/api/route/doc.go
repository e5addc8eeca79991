// Package route carries commands, reads and events to the leader of their shard.
//
// The [Router] passes a call to the local [Executor] or, in one hop, to another node through [Peers], whose
// connections a [Pool] keeps. A forwarded call is never forwarded again. Instead, the node that accepted it
// follows one redirect.
//
// NOT_EXECUTED is returned only if the call certainly had no effect: the leader said so, or no byte of the call was
// written to a connection. Any other failure is OUTCOME_UNKNOWN. The router retries after NOT_EXECUTED. It retries a
// call of unknown outcome only once, and only if the leader stopped responding and another has taken over.
package route
