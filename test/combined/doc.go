// Package combined is one generated test of the whole product. It runs real nodes and the real
// command line under virtual time (testing/synctest), on a network in memory.
//
// The nodes host an application that uses every feature. Clients use it continuously, while a seed
// chooses a list of actions: faults, clock steps, deploys, and what an operator does. The test looks
// at the cluster only as clients, operators and external receivers can, except that it checks each commit of a saga.
//
// Two tables define the test. [allFeatures] lists the parts of the application, each with its
// clients, its deployable options, its advised repairs and its checks. [allActions] lists the
// actions. test/README.md explains how to add to them, and docs/internals/fault-testing.md how to rerun a seed.
//
// [TestPowerCuts] uses the same nodes, but draws nothing: it cuts the power at every step of [allOperations].
package combined
