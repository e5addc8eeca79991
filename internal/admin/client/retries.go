package client

// Retries lets gRPC repeat an operator's call while a shard changes its
// leader. All of them may be repeated: they read, or set what is to be. Status is left
// out: who looks for a node with it has a loop of its own.
const Retries = `{"methodConfig": [{
	"name": [{"service": "writ.node.v1.AdminService", "method": "Status"}]
}, {
	"name": [{"service": "writ.node.v1.AdminService"}],
	"retryPolicy": {"maxAttempts": 5, "initialBackoff": "0.2s", "maxBackoff": "2s", "backoffMultiplier": 2,
		"retryableStatusCodes": ["UNAVAILABLE"]}
}]}`
