// Package heap keeps a node within its memory budget. [SetLimit] derives the budget and passes it to Go's
// garbage collector. [Budget] divides it among the caches, and shrinks them when the live heap grows.
//
// [SetFloor] uses spare memory to collect less often. By default Go collects whenever the heap has doubled. A
// node that holds tens of megabytes and allocates hundreds per second would spend a fifth of its time on
// that. [UseHugePages] makes that memory cheaper to reach.
package heap
