// Package server implements the gRPC services that operators, backups and other nodes call: cluster
// status and changes, entity and lane inspection, sink and source definitions, backup, security and
// the guarantee report. internal/api/gateway has authorized a call before it arrives here.
//
// Any node accepts any call. The table in internal/api/auth/permissions.go says where each method runs, and
// dispatch.go forwards the call there. It also refuses most calls until the node has joined its cluster, and converts
// errors to statuses. So a method has only its own work to do.
package server
