// Package explain finds out what has become of a command, an event or an entity, and what it waits for.
//
// [Gather] asks the nodes, and returns an [Explanation]: a tree of findings, and a trace that the console draws.
// [Explanation.Print] renders the findings as text, without a further call. Likewise, [Timeline] gathers the steps of
// one saga, and [Saga.Print] renders them.
package explain
