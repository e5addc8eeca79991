package worker

// libraryVersion tells operators which version of this package a worker was built with.
const libraryVersion = "0.14.0"
