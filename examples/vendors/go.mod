module writ/examples/vendors

go 1.27.0

require (
	github.com/stripe/stripe-go/v84 v84.4.1
	writ v0.0.0
)

require (
	github.com/bufbuild/protocompile v0.14.1 // indirect
	github.com/cenkalti/backoff/v5 v5.0.3 // indirect
	golang.org/x/sync v0.25.0 // indirect
	golang.org/x/text v0.45.0 // indirect
	google.golang.org/protobuf v1.36.12 // indirect
)

replace writ => ../..
