// Package heap keeps a node within its memory budget.
//
// [SetLimit] derives the budget and gives it to Go's collector. [Budget] divides it among the
// caches, and shrinks them when the live heap grows. [SetFloor] spends what is left on rarer
// collections: by default Go collects whenever the heap has doubled, and a node that holds
// tens of megabytes and allocates hundreds per second would spend a fifth of its time on that.
package heap
