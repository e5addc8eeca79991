// Package signon tests nodes that accept the tokens of an OpenID Connect issuer.
package signon
