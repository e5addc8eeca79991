// Package sdk tests the client libraries for Python and TypeScript against real nodes.
//
// It builds their packages, unpacks them outside the checkout, and runs one suite against the blocking
// Python client, the asyncio client and the TypeScript client. Each has a small driver in testdata,
// which makes the call that its argument describes and prints the result as JSON.
package sdk
