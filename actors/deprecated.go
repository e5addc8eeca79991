package actors

// Lease is the former name of [Leadership].
//
// Deprecated: Use Leadership.
type Lease = Leadership

// Courier is the former name of [Transport].
//
// Deprecated: Use Transport.
type Courier = Transport

// Hands is the former name of [InFlightJournal].
//
// Deprecated: Use InFlightJournal.
type Hands = InFlightJournal
