// Package client is the Go client of Writ.
//
//	c, err := client.New(client.Config{Addresses: []string{"n1:7400", "n2:7400", "n3:7400"}})
//	defer c.Close()
//	key := client.NewKey() // one per intent: keep it, and send it again in every retry
//	balance, out, err := client.Call(ctx, c, account.Deposit, "alice", key, &accountv1.Deposit{…})
//
// [Call] repeats a command with the same key, over all addresses, until it has an
// outcome, until repeating cannot help, or until its context ends. There are
// three kinds of result:
//
//   - an [Outcome]: executed, once, by this call or (Replayed) an earlier one;
//   - a [RejectedError]: the entity's handler rejected the command; this too is
//     stored and replayed, so the same key never gives another answer;
//   - an [Error]: no outcome. If Unknown is set, the command may have been
//     executed, and only the same key is safe to send again.
//
// A deferred reply that ends without a result is also a RejectedError, but its command may have taken effect.
// [IsUnknown] reports true for every error whose command may have taken effect, so check it first.
//
// [Get] reads a state, and [Ask] runs a query. [Client.Submit] and [Client.Read] are for programs that lack
// the kind's declarations.
//
// A process that may crash between attempts should store the key and the time
// of its first attempt (SubmitOptions.IssuedAt) durably before it calls.
//
// Use one Client for all goroutines: their commands and reads share streams to
// each node, and each keeps its own deadline and cancellation. One gets a gRPC
// call of its own if it is over 60 KiB, if its context has outgoing metadata,
// or while there is no stream. So do the reads of a kind with large answers.
//
// The calls of a Client share a retry budget. While the cluster is overloaded or
// down, a call that finds the budget empty waits longer between its attempts.
//
// Kinds and ids are UTF-8 strings; a key may be any bytes. Connections are
// direct: proxies named in the environment are not used.
package client
