// Package clientmsg decodes and checks the fields of requests to entities, and builds the responses from
// stored records.
package clientmsg
