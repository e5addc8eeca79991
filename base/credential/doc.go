// Package credential supplies the tokens and certificates of clients and workers, and decides where they may be sent.
package credential
