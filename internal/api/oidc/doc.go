// Package oidc verifies JSON Web Tokens with the keys of an OpenID Connect issuer.
//
// [Parse] reads a token and checks its form, following RFC 8725. A [KeySet] finds an issuer's keys through OpenID
// Connect Discovery, keeps them fresh, and checks signatures. Package auth decides what a token may do.
package oidc
