// Package adminclient is the admin client that the command line, the console and nodetest share.
//
// [Cluster] connects to the nodes and fails over between them. The other functions take an admin
// service client and implement what operators ask for: the consistency check ([Audit]), which
// lanes an operation would change ([Change]), and what needs attention ([Look]). Their callers only
// present the results.
//
// The package sees a cluster only through its gRPC services, so it can do no more than the
// caller's token allows.
package adminclient
