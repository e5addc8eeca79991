// Package style checks rules for the product's source code that the linter cannot express.
package style
