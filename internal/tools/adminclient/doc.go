// Package adminclient is the admin client that the command line, the console and nodetest share.
//
// [Cluster] connects to the nodes and fails over between them. The other functions take an admin
// service client and implement what operators ask for: the consistency check ([Audit]), what
// needs attention ([Look]), and the plans of admin operations. A [Plan] has several items, an
// [Operation] succeeds or fails as a whole, and the cluster carries out a [Background] by itself.
// Their callers only present the results. The package appchange plans deploys.
//
// The package sees a cluster only through its gRPC services, so it can do no more than the
// caller's token allows.
package adminclient
