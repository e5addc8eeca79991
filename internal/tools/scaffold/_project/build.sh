#!/bin/sh
# Builds what the Dockerfile copies: the node, the worker and the CA certificates.
set -eu
cd "$(dirname "$0")"
export CGO_ENABLED=0 GOOS=linux
go build -o dist/writ .
go build -o dist/worker ./worker

# The image trusts the authorities that this machine trusts, or those in SSL_CERT_FILE.
roots=${SSL_CERT_FILE:-}
for file in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem /etc/ssl/cert.pem; do
	if [ -z "$roots" ] && [ -s "$file" ]; then roots=$file; fi
done
cat "${roots:?no CA certificates were found: install ca-certificates, or set SSL_CERT_FILE}" >dist/ca-certificates.crt
