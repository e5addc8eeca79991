// Package httpapi serves the client API as HTTP and JSON, and receives webhooks. It only translates:
// authorization, limits, routing and outcomes are those of internal/api/gateway.
package httpapi
