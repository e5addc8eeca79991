// Package processgroup runs a user's command so that the processes which it starts end with it.
package processgroup
