# Nothing is pulled. Build the program first:
#
#	CGO_ENABLED=0 GOOS=linux go build -o dist/PROJECT .
#
# For sinks that call by TLS, add CA certificates as /etc/ssl/certs/ca-certificates.crt.
FROM scratch AS empty
WORKDIR /data

FROM scratch
COPY --chown=65532:65532 dist/PROJECT /writ
# Gives the volume and /tmp an owner that the node runs as.
COPY --from=empty --chown=65532:65532 /data /data
COPY --from=empty --chown=65532:65532 /data /tmp
USER 65532:65532
ENV PATH=/ WRIT_DIR=/data
ENTRYPOINT ["/writ"]
CMD ["serve"]
HEALTHCHECK --interval=5s --start-period=30s CMD ["/writ", "health"]
