// Package actorsystem runs protoactor actors on a shared pool of goroutines, with mailboxes that rarely allocate.
package actorsystem
