// Package textutil reads the text files that users write, and formats the text that they read.
package textutil
