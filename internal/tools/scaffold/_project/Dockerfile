# The image of the nodes and of the workers. Nothing is pulled. Run "sh build.sh" first.
FROM scratch AS empty
WORKDIR /data

FROM scratch
COPY --chown=65532:65532 dist/ca-certificates.crt /etc/ssl/certs/
COPY --chown=65532:65532 dist/writ /writ
COPY --chown=65532:65532 dist/worker /worker
# Gives the volume and /tmp an owner that the node runs as.
COPY --from=empty --chown=65532:65532 /data /data
COPY --from=empty --chown=65532:65532 /data /tmp
USER 65532:65532
ENV PATH=/ WRIT_DIR=/data
ENTRYPOINT ["/writ"]
CMD ["serve"]
HEALTHCHECK --interval=5s --start-period=30s CMD ["/writ", "health"]
