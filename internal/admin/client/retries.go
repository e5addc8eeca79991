package client

// Retries is the service config with which gRPC repeats an admin call while a shard changes its
// leader. Every admin call is idempotent. Status is excluded, because it is used to probe nodes.
const Retries = `{"methodConfig": [{
	"name": [{"service": "writ.node.v1.AdminService", "method": "Status"}]
}, {
	"name": [{"service": "writ.node.v1.AdminService"}],
	"retryPolicy": {"maxAttempts": 5, "initialBackoff": "0.2s", "maxBackoff": "2s", "backoffMultiplier": 2,
		"retryableStatusCodes": ["UNAVAILABLE"]}
}]}`
